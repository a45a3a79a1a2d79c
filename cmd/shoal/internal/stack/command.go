package stack

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/lib/text"
)

// The values of --resolve-image.
const (
	resolveAlways  = "always"
	resolveChanged = "changed"
	resolveNever   = "never"
)

// newDeployCommand returns `shoal deploy`.
func newDeployCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "deploy [OPTIONS]",
		Short: "Build and deploy the Compose file of this folder",
		Long: `Deploy the Compose file of this folder as a stack: build its images on the
swarm, show the plan, wait until all services run, and print their addresses.

Files and name are found as Compose finds them. The exit code is 0 only if all
services have converged.`,
		Args: refuseArguments,
	})
	cmd.Annotations["category-top"] = "1"

	flags := cmd.Flags()
	flags.StringArrayP("file", "f", nil, `Compose file, or "-" to read from stdin (default compose.yaml)`)
	_ = cmd.MarkFlagFilename("file", "yaml", "yml") // the flag exists
	flags.StringP("project-name", "p", "", "Name of the stack (default the file's name key, or the folder's name)")
	flags.Bool("with-registry-auth", true, "Send the logins that this client has to the nodes")
	flags.Bool("prune", false, "Remove the services that are not in the files")
	flags.String("resolve-image", resolveChanged, `When to query the registry ("always", "changed", "never")`)
	flags.BoolP("detach", "d", false, "Exit without waiting for the stack to converge")
	flags.BoolP("quiet", "q", false, "Print only warnings and errors")

	setUpDeploy(cmd, dockerCLI, true)
	return cmd
}

// setUpDeploy makes cmd a deploy. It has the flags of docker/cli's `stack deploy`, and gets the others here.
func setUpDeploy(cmd *cobra.Command, dockerCLI *dryrun.Cli, isShort bool) {
	flags := cmd.Flags()
	addFileFlags(cmd, dockerCLI)
	addCommandFlags(flags)
	addWaitFlags(cmd, isShort, "Wait for the stack to converge, and explain why if it does not")
	flags.Bool(acceptFlag, false, "Also change values that an older client misread")
	flags.Bool("build", isShort, "Also build the services that name an image")
	flags.Bool("no-cache", false, "Build anew, without the cache")
	flags.Bool("pull", false, "Take newer images, also as the base of builds")
	flags.Bool("plan", false, "Show what would change and ask for confirmation")
	if isShort {
		flags.Bool("watch", false, "Deploy again whenever a file changes")
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkDeployFlags(flags); err != nil {
			return err
		}

		ctx, closeConnections := daemon.KeepConnections(cmd.Context(), dockerCLI.Client())
		defer closeConnections()
		cmd.SetContext(ctx)

		start := func() *deployment { return newDeployment(cmd, args, dockerCLI) }
		if isSet(flags, "watch") && !dockerCLI.InDryRun() {
			return deployAtEachChange(ctx, start)
		}

		d := start()
		switch err := d.release(ctx); {
		case errors.Is(err, errNothingToConfirm):
			return nil
		case err != nil && d.hasShownPlan && !isSet(flags, "plan") && ctx.Err() == nil:
			return fmt.Errorf("%w\nNot all changes may have arrived, as when two deploys meet: deploy again", err)
		case err != nil:
			return d.suggestPrune(err)
		}
		return d.wait(ctx)
	}
}

// suggestPrune adds the way out to a refusal that names a service which has left the files. A renamed service meets
// one, for its port.
func (d *deployment) suggestPrune(err error) error {
	if d.stack == nil || !d.isShort || isSet(d.flags, "prune") {
		return err
	}

	for _, name := range d.leftovers() {
		if strings.Contains(err.Error(), d.current[name].ID) {
			return fmt.Errorf("%w\n%s is not part of this deploy: --prune removes it", err, name)
		}
	}
	return err
}

// refuseArguments explains why `shoal deploy` takes neither the name of a stack nor those of services.
func refuseArguments(cmd *cobra.Command, args []string) error {
	if err := cli.NoArgs(cmd, args); err != nil {
		return fmt.Errorf("%w\n\nIt deploys each service that has changed. -p names the stack, and -f a file", err)
	}
	return nil
}

func checkDeployFlags(flags *pflag.FlagSet) error {
	resolve, _ := flags.GetString("resolve-image")
	readsStdin := slices.Contains(filesOf(flags), "-")
	switch {
	case !slices.Contains([]string{resolveAlways, resolveChanged, resolveNever}, resolve):
		return fmt.Errorf("invalid option %s for flag --resolve-image", resolve)
	case isSet(flags, "wait") && timeoutOf(flags) <= 0:
		return errNoTimeout
	case isSet(flags, "plan") && readsStdin && !isSet(flags, "dry-run"):
		return errors.New("--plan cannot read the Compose file from standard input, " +
			"which it needs for the confirmation")
	case isSet(flags, "watch") && (readsStdin || isSet(flags, "plan")):
		return errors.New("--watch deploys without you, so it takes neither --plan nor a file from standard input")
	}
	return nil
}

// newDeployment returns the deployment of `stack deploy NAME` or, without arguments, of `shoal deploy`.
func newDeployment(cmd *cobra.Command, args []string, dockerCLI *dryrun.Cli) *deployment {
	flags := cmd.Flags()
	out := dockerCLI.Out()
	if isSet(flags, "quiet") {
		out = streams.NewOut(io.Discard)
	}

	resolve, _ := flags.GetString("resolve-image")
	if isSet(flags, "pull") && !flags.Changed("resolve-image") {
		resolve = resolveAlways
	}

	return &deployment{
		cli:      dockerCLI,
		flags:    flags,
		progress: progress.New(out, dockerCLI.Err()),
		isDryRun: dockerCLI.InDryRun(),
		isBundle: bundleOf(cmd) != nil,
		notes:    map[string][]string{},
		cmd:      cmd,
		args:     args,
		isShort:  len(args) == 0,
		started:  time.Now(),
		resolve:  resolve,
		logins:   map[string]string{},
	}
}

// findFiles returns the stack's name, and the options that read its files.
func (d *deployment) findFiles() (name string, opts compose.Options, err error) {
	opts = fileOptions(d.cmd, d.cli)
	var read []string
	opts.OnRead = func(path string) { read = append(read, path) }
	d.inputs = append(d.inputs, func() []string { return read })

	if !d.isShort {
		name = d.args[0]
		if strings.Trim(name, " \t\r\n\"'") == "" {
			return "", opts, fmt.Errorf("invalid stack name: %q", name)
		}
		return name, opts, nil
	}

	given, _ := d.flags.GetString("project-name")
	name, err = compose.FindProject(&opts, given)
	if err == nil {
		d.progress.Printf("%s", progress.Wrap("Stack "+name+", from "+text.List(opts.Files), "  "))
	}
	return name, opts, err
}

// addFileFlags adds the flags that set how Compose files are read.
func addFileFlags(cmd *cobra.Command, dockerCLI command.Cli) {
	cmd.Flags().StringArray("profile", nil, `Also include the services of this profile ("*" for all)`)
	cmd.Flags().StringArray("env-file", nil, "Take variables from this file instead of .env")
	cmd.Flags().String("reading", "", `Read the files as "compose" or as "swarm" does (default the stack's)`)
	addBundleFlag(cmd, dockerCLI.In())
}

// filesOf returns the Compose files that the flags name.
func filesOf(flags *pflag.FlagSet) []string {
	if files, err := flags.GetStringArray("file"); err == nil {
		return files
	}

	files, _ := flags.GetStringSlice("compose-file")
	return files
}

// fileOptions returns the options that the flags select, but for the reading.
func fileOptions(cmd *cobra.Command, dockerCLI command.Cli) compose.Options {
	flags := cmd.Flags()
	opts := compose.Options{
		Files:             filesOf(flags),
		Stdin:             dockerCLI.In(),
		Env:               compose.Environment(),
		SkipInterpolation: isSet(flags, "skip-interpolation"),
		Build:             isSet(flags, "build"),
	}
	opts.Profiles, _ = flags.GetStringArray("profile")
	if flags.Changed("env-file") {
		opts.EnvFiles, _ = flags.GetStringArray("env-file")
	}
	if b := bundleOf(cmd); b != nil {
		opts = b.Options()
	}

	opts.IsDeployed = func(service string) bool {
		_, err := dockerCLI.Client().ServiceInspect(cmd.Context(), service, client.ServiceInspectOptions{})
		return err == nil
	}
	return opts
}

// isSet reports whether a boolean flag exists and is true.
func isSet(flags *pflag.FlagSet, name string) bool {
	on, _ := flags.GetBool(name)
	return on
}

// replaceConfig makes `stack config` read its files as a deploy does.
func replaceConfig(config *cobra.Command, dockerCLI command.Cli) {
	addFileFlags(config, dockerCLI)
	config.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		opts := fileOptions(cmd, dockerCLI)
		opts.Reading, err = askedReading(cmd.Flags(), compose.ReadingSwarm)
		if err != nil {
			return err
		}
		return compose.PrintConfig(opts, dockerCLI.Out(), dockerCLI.Err())
	}
}
