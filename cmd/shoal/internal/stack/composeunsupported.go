package stack

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
)

// This file answers the commands and flags of Docker Compose that Shoal does not implement. The test has Compose's
// whole list, in testdata/compose5.txt.

// refusedCommands holds what to use in place of a command.
var refusedCommands = map[string]string{
	"attach":  "Use 'shoal attach STACK_SERVICE.1'",
	"bridge":  "Use 'shoal compose config' as the input of a converter",
	"commit":  "Use 'shoal --node NODE commit CONTAINER'",
	"create":  "Use 'shoal compose up -d --scale SERVICE=0'",
	"events":  "Use 'shoal events --swarm'",
	"export":  "Use 'shoal export STACK_SERVICE.1'",
	"ls":      "Use 'shoal stack ls'",
	"pause":   "Use 'shoal compose stop', or 'shoal pause STACK_SERVICE.1'",
	"publish": "Use a Git repository to share the project, and 'shoal stack follow' to deploy it",
	"push":    useBuildAndPush,
	"scale":   "Use 'shoal service scale STACK_SERVICE=NUMBER'",
	"stats":   "Use 'shoal top'",
	"unpause": "Use 'shoal compose start', or 'shoal unpause STACK_SERVICE.1'",
	"volumes": "Use 'shoal status', which lists the stack's volumes",
	"wait":    useRunForExitCode,
	"watch":   "Use 'shoal deploy --watch'",
}

const (
	useBuildAndPush   = "The swarm shares built images by itself. Use 'shoal build' and 'shoal push' to reach a registry"
	useRunForExitCode = "Use 'shoal compose run SERVICE', which waits for the command and returns its exit code"
	useGracePeriod    = "Use stop_grace_period in the file"
	useUpForOrphans   = "Use 'shoal compose up -d --remove-orphans'"
	useVolumeRemove   = "Use 'shoal --node NODE volume rm VOLUME' after 'shoal compose rm'"
	useDryRunOfUp     = "Use 'shoal compose up --dry-run' to see what a deploy would build and change"
)

// refusedFlags holds what to use in place of flags, by command. A key lists long and short names.
var refusedFlags = map[string]map[string]string{
	"compose": {
		"all-resources":     "Use 'shoal network create' or 'shoal volume create' for what no service uses",
		"parallel":          "Use deploy.update_config.parallelism in the file",
		"project-directory": "Use cd, or -f: the project's directory is that of the first file",
	},
	"build": {
		"build-arg":            "Use 'args: [NAME]' under build, and set NAME in the environment or with 'shoal env set'",
		"builder memory m":     "Use the swarm's settings for builds: see 'shoal docs images'",
		"check print":          "Use 'shoal compose validate' or 'shoal compose config'",
		"provenance sbom push": useBuildAndPush,
		"ssh":                  "Use build.secrets in the file to give the build a key or a token",
	},
	"config": {
		"environment variables": "Use 'shoal env ls', and 'shoal compose validate' for unset variables",
		"hash":                  useDryRunOfUp,
		"lock-image-digests resolve-image-digests": "Use 'shoal compose images': every deploy pins the digests",
		"models":   "Use a service that runs the model server",
		"output o": "Use 'shoal compose config > FILE'",

		"no-consistency no-env-resolution no-normalize no-path-resolution": "Use the command without this flag",
	},
	"cp":   {"all": "Use 'shoal cp' for a one-off command's container. A copy goes to all replicas by default"},
	"down": {"rmi": "Use 'shoal --node NODE image prune -a' afterwards. The swarm deletes unused builds by itself"},
	"kill": {"remove-orphans": useUpForOrphans},
	"logs": {"index until": "Use 'shoal logs [--until TIME] STACK_SERVICE.INDEX'"},
	"ps": {
		"filter status": "Use --all or --services, or filter the output of --format json",
		"orphans":       "Use the command without this flag, which lists orphans too, or name the services",
	},
	"pull":    {"policy": "Use the command without this flag. A deploy pulls missing images by itself"},
	"restart": {"timeout t": useGracePeriod + ", or 'shoal compose stop -t SECONDS' and then 'start'"},
	"rm":      {"volumes v": useVolumeRemove},
	"run": {
		"cap-add cap-drop label l":  "Use a service with a profile that has this setting in the file",
		"detach d":                  "The task ends with its client. Use 'shoal compose exec -d SERVICE COMMAND'",
		"env-from-file":             "Use -e NAME=VALUE, or env_file in the file",
		"name":                      "Use the name STACK_SERVICE.run, which the task always has",
		"publish p service-ports P": "Only a service has ports. Use 'shoal compose up SERVICE', or 'shoal port-forward'",
		"pull":                      "Use 'shoal compose pull SERVICE' first",
		"remove-orphans":            useUpForOrphans,
		"use-aliases":               "The task receives no traffic. Use 'shoal compose up SERVICE'",
		"volume v":                  "Use the service's volumes in the file, or pipe the file to the command",
	},
	"up": {
		"abort-on-container-exit abort-on-container-failure exit-code-from": useRunForExitCode,

		"always-recreate-deps":                 "Use --force-recreate, and name the dependencies too",
		"attach attach-dependencies no-attach": "Use -d, and then 'shoal compose logs -f SERVICE...'",
		"no-build":                             "Only changed sources are built. Use --build=false to run a registry's image",
		"no-recreate":                          "Use 'shoal compose start', or name the new services and add --no-deps",
		"no-start":                             "Use 'shoal compose build', or --scale SERVICE=0",
		"renew-anon-volumes V":                 useVolumeRemove,
		"t":                                    useGracePeriod,
		"yes y":                                "Use --allow KIND to pass a safety check",
	},
}

// ignoredFlags holds, by command, the flags that ask for what Shoal does anyway, or only for another look of the
// progress output. A trailing = marks a flag with a value.
var ignoredFlags = map[string]string{
	"compose": "ansi= compatibility progress=",
	"ps":      "no-trunc",
	"run":     "quiet-build quiet-pull",
	"up":      "menu quiet-build quiet-pull",
}

func newUnsupportedError(usage, advice string) error {
	return errdefs.ErrNotImplemented.WithMessage("'" + usage + "' is not supported\n" + progress.Wrap(advice, ""))
}

func refuseOtherCommands(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && refusedCommands[args[0]] != "" {
		return newUnsupportedError("shoal compose "+args[0], refusedCommands[args[0]])
	}
	return cli.NoArgs(cmd, args)
}

// refuseFlag returns the error for a flag that Compose has and the command lacks, or nil for any other name.
func refuseFlag(cmd *cobra.Command, name string) error {
	usage := cmd.CommandPath() + " --" + name
	if len(name) == 1 {
		usage = cmd.CommandPath() + " -" + name
	}

	if name == "dry-run" {
		return newUnsupportedError(usage, useDryRunOfUp)
	}
	for names, advice := range refusedFlags[cmd.Name()] {
		if slices.Contains(strings.Fields(names), name) {
			return newUnsupportedError(usage, advice)
		}
	}
	return nil
}

// answerOtherFlags makes `compose` and its subcommands accept or explain the rest of Compose's flags.
func answerOtherFlags(parent *cobra.Command) {
	// Cobra offers no hook for an unknown flag before the subcommand, so these must exist.
	addHiddenFlags(parent, ignoredFlags["compose"]+" all-resources parallel= project-directory= dry-run")

	for _, cmd := range parent.Commands() {
		addHiddenFlags(cmd, ignoredFlags[cmd.Name()])
		cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return applyGlobalFlags(cmd) }
	}

	parent.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		usual := cmd.Root().FlagErrorFunc()(cmd, err)
		if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
			return cmp.Or(refuseFlag(cmd, unknown.GetSpecifiedName()), usual)
		}

		// `up --timeout 30` is Compose's time to stop. With a unit, it limits the wait as in `shoal deploy`.
		invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
		if ok && cmd.Name() == "up" && invalid.GetFlag().Name == "timeout" {
			return newUnsupportedError("shoal compose up --timeout "+invalid.GetValue(),
				useGracePeriod+", or --wait-timeout SECONDS to limit the wait")
		}
		return usual
	})
}

func addHiddenFlags(cmd *cobra.Command, names string) {
	for word := range strings.FieldsSeq(names) {
		name, hasValue := strings.CutSuffix(word, "=")
		if hasValue {
			cmd.Flags().String(name, "", "Accepted for compatibility")
		} else {
			cmd.Flags().Bool(name, false, "Accepted for compatibility")
		}
		cmd.Flags().Lookup(name).Hidden = true
	}
}

// applyGlobalFlags checks the flags before a subcommand, and passes --dry-run on to it.
func applyGlobalFlags(cmd *cobra.Command) error {
	global := cmd.Parent().Flags()
	for name := range refusedFlags["compose"] {
		if global.Changed(name) {
			return refuseFlag(cmd.Parent(), name)
		}
	}

	if style, _ := global.GetString("progress"); style == "json" {
		return newUnsupportedError("shoal compose --progress json", "Use 'shoal deploy --format json'")
	}

	switch {
	case !isSet(global, "dry-run"):
		return nil
	case cmd.Flags().Lookup("dry-run") == nil:
		return refuseFlag(cmd, "dry-run")
	}
	return cmd.Flags().Set("dry-run", "true")
}
