package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	servicecli "github.com/docker/cli/cli/command/service"
	"github.com/docker/cli/cli/config"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"shoal.dev/shoal/cmd/shoal/internal/amend"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/timespec"
)

// newDeployCommand returns `shoal deploy`.
func newDeployCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	return newFolderDeployCommand(dockerCLI, deploy.Defaults(deploy.FromFolder))
}

// newComposeDeployCommand returns the deploy behind `compose up`, whose --pull has Compose's meaning.
func newComposeDeployCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	defaults := deploy.Defaults(deploy.FromFolder)
	defaults.PullsBuildable = true
	return newFolderDeployCommand(dockerCLI, defaults)
}

func newFolderDeployCommand(dockerCLI *dryrun.Cli, defaults deploy.Options) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "deploy [OPTIONS] [SERVICE...]",
		Short: "Build and deploy the Compose file of this folder",
		Long: `Deploy the Compose file of this folder as a stack. Shoal builds the images on
the swarm, shows the plan, waits until all services run, and prints their
addresses. If you name services, Shoal deploys only those services and their
dependencies.

Shoal finds the files and the stack's name just as Compose does. The exit
code is 0 only if the new revision is live, or is waiting for you to promote
its canaries.`,
	})

	flags := cmd.Flags()
	flags.StringArrayP("file", "f", nil, `Compose file, or "-" to read from stdin (default compose.yaml)`)
	_ = cmd.MarkFlagFilename("file", "yaml", "yml") // the flag exists
	flags.StringP("project-name", "p", "", "Name of the stack (default the file's name key, or the folder's name)")
	flags.Bool("with-registry-auth", true, "Send this client's registry credentials to the nodes")
	flags.Bool("prune", false, "Remove the services that are not in the files")
	flags.String("resolve-image", deploy.ResolveChanged, `When to query the registry ("always", "changed", "never")`)
	flags.BoolP("detach", "d", false, "Exit without waiting for the stack to converge")
	flags.BoolP("quiet", "q", false, "Print only warnings and errors")
	flags.Bool("no-deps", false, "Do not deploy the dependencies of the named services")
	flags.StringArray("scale", nil, "Override the replicas of a service, as `SERVICE=NUMBER`")
	flags.Bool("watch", false, "Deploy again whenever a file changes")

	flags.String("preview", "", "Deploy to the preview environment with this `name`")
	flags.Bool("with-data", false, "Start the preview with a scrubbed copy of the stack's volumes")
	flags.Bool("rehearse", false,
		"Test the release on a scrubbed copy of the stack's volumes, without changing the stack")
	setUpDeploy(cmd, dockerCLI, defaults)
	return cmd
}

// setUpDeploy makes cmd a deploy. It has the flags of docker/cli's `stack deploy`, and gets the others here.
func setUpDeploy(cmd *cobra.Command, dockerCLI *dryrun.Cli, defaults deploy.Options) {
	flags := cmd.Flags()
	addFileFlags(cmd)
	addAllowFlag(flags, deploy.AllowUntracked)
	flags.Bool("skip-untracked", false, "Leave out the files that Git ignores in writable ./ mounts, from now on")
	flags.String("mounts", "", `Use ./ mounts in place ("bind") or send them ("upload") (default: as the last deploy)`)
	addWaitFlags(cmd, defaults.ShowsProgress, "Wait for the stack to converge, and explain why if it does not")
	flags.Lookup("timeout").Usage = "Maximum time to wait; if not given, " + cluster.LabelReadyTimeout + " is added"
	flags.Bool("run-commands", false, "Run the x-command of secrets without asking")
	flags.Bool("accept-corrections", false, "Correct the deployed values that another client has misread")
	corrections := flags.Lookup("accept-corrections")
	corrections.Value = correctionsValue{corrections.Value}
	flags.Bool("build", defaults.Compose.Build, "Also build the services that name an image")
	flags.Bool("no-cache", false, "Build without using the cache")
	flags.Bool("pull", false, "Pull newer images, including the base images of builds")
	flags.Bool("plan", false, "Show what would change and ask for confirmation")

	var report observe.Report
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cmp.Or(checkDeployFlags(flags), checkPreviewFlags(flags)); err != nil {
			return err
		}

		plansFolder := len(args) == 0 && !defaults.FindsProject // only `stack plan` may lack the name
		if plansFolder {
			defaults = deploy.Defaults(deploy.FromFolder)
		}

		opts, err := readOptions(flags, dockerCLI, defaults)
		switch {
		case err != nil:
			return err
		case plansFolder:
			opts.Compose.Build = opts.Compose.Build || !flags.Changed("build")
		case opts.FindsProject:
			opts.Services, opts.SkipsDependencies = args, isSet(flags, "no-deps")
		default:
			opts.Stack = args[0]
		}

		ctx, closeConnections := daemon.KeepConnections(cmd.Context(), dockerCLI.Client())
		defer closeConnections()

		if wantsJSON(cmd) {
			return runDeploy(ctx, dryrun.NewCli(stderrCli{dockerCLI.Cli}), flags, opts, &report)
		}
		return runDeploy(ctx, dockerCLI, flags, opts, nil)
	}

	if defaults.ShowsProgress { // `stack deploy` shares its flags with `stack plan`, which has a --format of its own
		addJSONFormat(cmd, dockerCLI, &report)
	}
}

// correctionsValue refuses a version in --accept-corrections. A script that gives one does not mean to change a
// password, so it must not count as true.
type correctionsValue struct{ pflag.Value }

func (v correctionsValue) Set(value string) error {
	if v.Value.Set(value) != nil {
		return errors.New("the mode compose includes all behavior changes, so leave this flag out")
	}
	return nil
}

// runDeploy deploys, and waits as the flags ask. It fills in report unless that is nil.
func runDeploy(
	ctx context.Context, dockerCLI *dryrun.Cli, flags *pflag.FlagSet, opts deploy.Options, report *observe.Report,
) error {
	opts.CheckUpgrade = func(ctx context.Context) error { return checkUpgrade(ctx, dockerCLI) }
	if isSet(flags, "rehearse") {
		return deploy.Rehearse(ctx, dockerCLI, opts)
	}

	waits := isSet(flags, "wait") && (flags.Changed("wait") || !isSet(flags, "detach"))
	if isSet(flags, "watch") && !dockerCLI.InDryRun() {
		return deploy.Watch(ctx, dockerCLI, opts, waits)
	}

	waitsAsDocker := !waits && !opts.ShowsProgress && !isSet(flags, "detach")
	opts.OutlastsUpdates, opts.AcceptsPauses = waitsAsDocker, waitsAsDocker
	earlier := amend.EarlierTasks{}
	if waitsAsDocker {
		earlier.Add(ctx, dockerCLI.Client(), deployed.Filter(opts.Stack))
	}

	submitted, err := deploy.Start(ctx, dockerCLI, opts)
	if report != nil {
		defer func() { *report = submitted.Report(ctx) }()
	}

	switch {
	case errors.Is(err, deploy.ErrNothingToConfirm):
		return nil
	case err != nil, dockerCLI.InDryRun():
		return err
	case waits:
		return submitted.Wait(ctx)
	case waitsAsDocker:
		return waitAsDocker(ctx, earlier.WaitCli(dockerCLI), submitted, opts.IsQuiet)
	case !opts.ShowsProgress && !flags.Changed("detach"):
		fmt.Fprintln(dockerCLI.Err(), "Since --detach=false was not specified, tasks will be created in the background.")
		fmt.Fprintln(dockerCLI.Err(), "In a future release, --detach=false will become the default.")
	}

	submitted.Detach()
	return nil
}

// waitAsDocker shows Docker's progress for each service, unless they change in stages. The verdict is the swarm's.
func waitAsDocker(ctx context.Context, dockerCLI command.Cli, submitted deploy.Submitted, quiet bool) error {
	if submitted.Stack.IsComposeMode() {
		return submitted.Wait(ctx)
	}

	services, err := deployed.Services(ctx, dockerCLI.Client(), submitted.Stack.Name)
	for _, spec := range submitted.Stack.Services {
		id := services[spec.Name].ID
		if id == "" || cluster.Scheduled(&spec) || ctx.Err() != nil {
			continue
		}
		if failure := servicecli.WaitOnService(ctx, dockerCLI, id, quiet); failure != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", id, failure))
		}
	}

	if err != nil {
		return err
	}
	return submitted.Wait(ctx)
}

func addAllowFlag(flags *pflag.FlagSet, more ...string) {
	kinds := strings.Join(slices.Concat(shoalapi.DestructiveKinds, more), ", ")
	flags.StringSlice("allow", nil, "Pass the safety check for a `kind` of change: "+kinds)
	flags.StringArray("unlock", nil, "Let this locked `address` be served without its check")
}

// readAllowFlag returns the kinds that --allow names, and the values for which --unlock stands.
func readAllowFlag(flags *pflag.FlagSet, more ...string) ([]string, error) {
	known := slices.Concat(shoalapi.DestructiveKinds, more)
	names, _ := flags.GetStringSlice("allow")
	for _, name := range names {
		if !slices.Contains(known, name) && !shoalapi.IsAcceptance(name) {
			return nil, fmt.Errorf("invalid option %s for flag --allow: it takes %s", name, text.List(known))
		}
	}

	addresses, _ := flags.GetStringArray("unlock")
	for _, typed := range addresses {
		address, err := shoalapi.NormalizeAddress(typed)
		if err != nil {
			return nil, fmt.Errorf("flag --unlock: %w", err)
		}
		names = append(names, shoalapi.UnlockPrefix+address)
	}
	return names, nil
}

func checkDeployFlags(flags *pflag.FlagSet) error {
	resolve, _ := flags.GetString("resolve-image")
	readsStdin := slices.Contains(filesOf(flags), "-")
	switch {
	case !slices.Contains([]string{deploy.ResolveAlways, deploy.ResolveChanged, deploy.ResolveNever}, resolve):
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

// readOptions returns the defaults as a deploy's flags change them.
func readOptions(flags *pflag.FlagSet, dockerCLI command.Cli, o deploy.Options) (_ deploy.Options, err error) {
	o.Stack, _ = flags.GetString("project-name")
	o.Compose = fileOptions(flags, dockerCLI)
	o.InsistsOnBuild, o.NoCache, o.Pull = flags.Changed("build"), isSet(flags, "no-cache"), isSet(flags, "pull")
	o.Prune = isSet(flags, "prune")
	o.RemovesOrphans, o.Recreates = isSet(flags, "remove-orphans"), isSet(flags, "force-recreate")
	o.PendingDir = filepath.Join(config.Dir(), "pending-images")
	o.Preview.Name, _ = flags.GetString("preview")
	o.Preview.WithData = isSet(flags, "with-data")
	o.IsQuiet, o.Confirms = isSet(flags, "quiet"), isSet(flags, "plan")
	o.Timeout, o.Finish = cmp.Or(timeoutOf(flags), o.Timeout), daemon.Finish
	o.IsTimeoutGiven = flags.Changed("timeout")
	o.AcceptsCorrections = isSet(flags, "accept-corrections")

	if flags.Changed("resolve-image") {
		o.Resolve, _ = flags.GetString("resolve-image")
		o.TakesPushes = false
	} else if o.Pull {
		o.Resolve = deploy.ResolveAlways
	}

	if !isSet(flags, "with-registry-auth") {
		o.Credentials = deploy.SendNoCredentials
	} else if flags.Changed("with-registry-auth") {
		o.Credentials = deploy.ReplaceCredentials
	}

	o.Commands.AllowAll = isSet(flags, "run-commands")
	o.Commands.AllowedDir = filepath.Join(config.Dir(), "allowed-commands")
	o.Commands.Stderr = os.Stderr // a dry run hides the streams of dockerCLI
	if term.IsTerminal(int(os.Stdin.Fd())) {
		o.Commands.Terminal = os.Stdin
	}

	if !isSet(flags, "watch") {
		o.Ask = askAboutLosses(dockerCLI)
	}
	o.Allow, err = readAllowFlag(flags, deploy.AllowUntracked)
	if err != nil {
		return o, err
	}

	o.SkipsUntracked = isSet(flags, "skip-untracked")
	o.Mounts, _ = flags.GetString("mounts")
	switch {
	case o.SkipsUntracked && slices.Contains(o.Allow, deploy.AllowUntracked):
		return o, errors.New("conflicting options: --skip-untracked and --allow untracked")
	case !slices.Contains([]string{"", deploy.MountsBind, deploy.MountsUpload}, o.Mounts):
		return o, fmt.Errorf("invalid option %s for flag --mounts: it takes bind and upload", o.Mounts)
	}

	o.Replicas, err = readScaleFlag(flags)
	if err != nil {
		return o, err
	}

	o.Mode, err = readModeFlag(flags)
	return o, err
}

func readScaleFlag(flags *pflag.FlagSet) (map[string]uint64, error) {
	replicas := map[string]uint64{}
	values, _ := flags.GetStringArray("scale")
	for _, value := range values {
		service, number, _ := strings.Cut(value, "=")
		n, err := strconv.ParseUint(number, 10, 31)
		if err != nil {
			return nil, fmt.Errorf("invalid option %s for flag --scale: write it like web=3", value)
		}

		replicas[service] = n
	}
	return replicas, nil
}

// addFileFlags adds the flags that set how Compose files are read.
func addFileFlags(cmd *cobra.Command) {
	cmd.Flags().StringArray("profile", nil, `Also include the services of this profile ("*" for all)`)
	cmd.Flags().StringArray("env-file", nil, "Read variables from this file instead of .env")
	addModeFlag(cmd.Flags(), `Compatibility mode: "compose" or "swarm" (default: the stack's current mode)`)
}

// addModeFlag adds --mode, and its other name --reading.
func addModeFlag(flags *pflag.FlagSet, usage string) {
	flags.String("mode", "", usage)
	flags.Var(flags.Lookup("mode").Value, "reading", usage)
	flags.Lookup("reading").Hidden = true
}

// filesOf returns the Compose files that the flags name.
func filesOf(flags *pflag.FlagSet) []string {
	if files, err := flags.GetStringArray("file"); err == nil {
		return files
	}

	files, _ := flags.GetStringSlice("compose-file")
	return files
}

// fileOptions returns the options that the flags select, but for the compatibility mode.
func fileOptions(flags *pflag.FlagSet, dockerCLI command.Cli) compose.Options {
	opts := compose.Options{
		Files:             filesOf(flags),
		Stdin:             dockerCLI.In(),
		Env:               compose.Environment(),
		FindCommit:        upload.FindCommit,
		SkipInterpolation: isSet(flags, "skip-interpolation"),
		Build:             isSet(flags, "build"),
	}
	opts.Profiles, _ = flags.GetStringArray("profile")
	if flags.Changed("env-file") {
		opts.EnvFiles, _ = flags.GetStringArray("env-file")
	}
	return opts
}

// isSet reports whether a boolean flag exists and is true.
func isSet(flags *pflag.FlagSet, name string) bool {
	on, _ := flags.GetBool(name)
	return on
}

// replaceConfig makes `stack config` read its files as a deploy does.
func replaceConfig(sub *cobra.Command, dockerCLI command.Cli) {
	addFileFlags(sub)
	sub.RunE = func(cmd *cobra.Command, _ []string) error {
		mode, err := readModeFlag(cmd.Flags())
		if err != nil {
			return err
		}

		opts := fileOptions(cmd.Flags(), dockerCLI)
		opts.Context, opts.IsComposeMode = cmd.Context(), mode == compose.ModeCompose
		return compose.PrintConfig(opts, dockerCLI.Out(), dockerCLI.Err())
	}
}

// readModeFlag returns the value of --mode, or "".
func readModeFlag(flags *pflag.FlagSet) (compose.Mode, error) {
	if name, _ := flags.GetString("mode"); name != "" {
		return compose.ParseMode(name)
	}
	return "", nil
}

var errNoTimeout = errors.New("--timeout must be more than 0")

// addWaitFlags adds --wait and --timeout to cmd.
func addWaitFlags(cmd *cobra.Command, byDefault bool, usage string) {
	cmd.Flags().Bool("wait", byDefault, usage)
	cmd.Flags().Var(timespec.NewFlag(new(time.Duration), deploy.DefaultTimeout), "timeout", "Maximum time to wait with --wait")
}

// timeoutOf returns the value of --timeout.
func timeoutOf(flags *pflag.FlagSet) time.Duration {
	timeout, _ := timespec.Duration(flags.Lookup("timeout").Value.String()) // the flag has parsed it before
	return timeout
}
