package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
)

// newComposeCommand returns `compose`, which gives Compose's names and flags to what other commands do.
func newComposeCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	parent := &cobra.Command{
		Use:                   "compose [OPTIONS]",
		Short:                 "Manage this folder's stack with Compose's commands",
		Args:                  refuseOtherCommands,
		RunE:                  command.ShowHelp(dockerCLI.Err()),
		DisableFlagsInUseLine: true,
	}
	parent.Flags().SetInterspersed(false) // an unknown command is the error, and not its flags

	deploy := newComposeDeployCommand(dockerCLI)
	for _, name := range []string{"file", "project-name", "profile", "env-file"} {
		parent.Flags().AddFlag(deploy.Flags().Lookup(name))
	}

	p := &project{cli: dockerCLI, flags: parent.Flags(), deployFlags: deploy.Flags()}
	parent.AddCommand(p.newUpCommand(deploy), p.newDownCommand(), p.newConfigCommand(), p.newValidateCommand())
	parent.AddCommand(p.newPsCommand(), p.newLogsCommand(), p.newExecCommand(), p.newRunCommand())
	parent.AddCommand(p.newBuildCommand(), p.newPullCommand(), p.newRemoveCommand())
	parent.AddCommand(p.newStopCommand(), p.newKillCommand(), p.newStartCommand(), p.newRestartCommand())
	parent.AddCommand(p.newCopyCommand(), p.newTopCommand(), p.newPortCommand(), p.newImagesCommand())
	parent.AddCommand(p.newVersionCommand(), newSchemaCommand())
	answerOtherFlags(parent)
	return parent
}

func (p *project) newUpCommand(deploy *cobra.Command) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "up [OPTIONS] [SERVICE...]",
		Short: "Deploy, and follow the logs",
		Long:  "Do what 'shoal deploy' does, and follow the logs. Ctrl-C leaves the stack running.",
	})

	flags := cmd.Flags()
	flags.BoolP("detach", "d", false, "Exit once the services are up")
	flags.Bool("wait", false, "The same as --detach")
	deploy.Flags().Bool("force-recreate", false, "Also give new containers to the services that have not changed")
	flags.Bool("no-color", false, "Do not color service names in the logs")
	flags.Bool("no-log-prefix", false, "Do not print service names in the logs")
	flags.Bool("timestamps", false, "Show timestamps in the logs")
	p.addWaitTimeoutFlag(flags)
	deploy.Flags().Bool("remove-orphans", false, "Remove the services that are in no profile of the files")
	deploy.Flags().Lookup("watch").Shorthand = "w"
	pull := flags.String("pull", "missing", `When to take newer images ("always", "missing")`)
	deploy.Flags().VisitAll(func(f *pflag.Flag) {
		if flags.Lookup(f.Name) == nil && f.Name != "format" { // the logs would follow the JSON
			flags.AddFlag(f)
		}
	})

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		if *pull != "always" && *pull != "missing" {
			return fmt.Errorf("invalid option %s for flag --pull: it takes always and missing", *pull)
		}

		if p.waitSeconds > 0 {
			_ = deploy.Flags().Set("timeout", fmt.Sprint(p.waitSeconds, "s")) // both flags exist
		}
		_ = deploy.Flags().Set("pull", strconv.FormatBool(*pull == "always"))
		deploy.SetContext(cmd.Context())
		return p.runUp(cmd, names, func() error { return deploy.RunE(deploy, names) })
	}
	return cmd
}

func (p *project) runUp(cmd *cobra.Command, names []string, deploy func() error) error {
	flags := cmd.Flags()
	follows := !isSet(flags, "detach") && !isSet(flags, "wait")
	if follows && slices.Contains(filesOf(flags), "-") && !flags.Changed("project-name") {
		return errors.New("name the stack with -p, since a file from standard input can be read only once")
	}
	if !follows || isSet(flags, "rehearse") { // nothing is left of a rehearsal to follow
		return deploy()
	}

	if err := p.find(); err != nil {
		return err
	}
	if preview, _ := flags.GetString("preview"); preview != "" {
		p.name = cluster.PreviewStack(p.name, preview)
	}

	if err := deploy(); err != nil {
		return err
	}
	return p.followLogs(cmd, names)
}

func (p *project) followLogs(cmd *cobra.Command, names []string) error {
	ctx := cmd.Context()
	args := append([]string{"--tail=100"}, names...)
	for _, name := range []string{"no-color", "no-log-prefix", "timestamps"} {
		args = append(args, fmt.Sprintf("--%s=%t", name, isSet(cmd.Flags(), name)))
	}
	if p.areDone(ctx, names) {
		return delegate(cmd, "compose logs", args...)
	}

	// Compose ends with its last container.
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)

	watcher.Go(func() { cancel(p.awaitAllDone(ctx, names)) })
	cmd.SetContext(ctx)

	fmt.Fprintln(p.cli.Err(), "Following the logs. Ctrl-C ends this, and leaves the stack running.")
	err := delegate(cmd, "compose logs", append(args, "--follow")...)
	if errors.Is(context.Cause(ctx), errAllDone) {
		return nil
	}
	return err
}

func (p *project) newLogsCommand() *cobra.Command {
	cmd := newLogsReader(p.cli, func(ctx context.Context, names []string) (map[string]swarm.Service, error) {
		services, err := p.findServices(ctx, cluster.RoleViewer, names)
		byName := map[string]swarm.Service{}
		for _, s := range services {
			s.Spec.Name = p.shorten(s.Spec.Name)
			byName[s.Spec.Name] = s
		}
		return byName, err
	})
	cmd.Use, cmd.Short = "logs [OPTIONS] [SERVICE...]", "Fetch the logs of services"
	return cmd
}

func (p *project) newConfigCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:                   "config [OPTIONS] [SERVICE...]",
		Short:                 "Print the merged files, with their variables filled in",
		DisableFlagsInUseLine: true,
	}
	quiet := cmd.Flags().BoolP("quiet", "q", false, "Only check the files")
	keepsVariables := cmd.Flags().Bool("no-interpolate", false, "Do not fill in the variables")
	format := cmd.Flags().String("format", "yaml", `Format of the output ("yaml", "json")`)
	lists := []string{"services", "images", "volumes", "networks", "profiles"}
	for _, name := range lists {
		cmd.Flags().Bool(name, false, "Print the names of the "+name)
	}

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		if *format != "yaml" && *format != "json" {
			return fmt.Errorf("unsupported format %q: use yaml or json", *format)
		}

		files, err := p.findFileOptions(cmd.Context(), "")
		if err != nil {
			return err
		}

		files.Named = names
		asked := slices.IndexFunc(lists, func(name string) bool { return isSet(cmd.Flags(), name) })
		if !*quiet && asked < 0 {
			files.SkipInterpolation = *keepsVariables
			return p.printConfig(files, *format == "json")
		}

		stack, err := compose.Load(p.name, files, p.cli.Err())
		if err == nil {
			err = stack.KeepNamed()
		}
		if err != nil || *quiet {
			return err
		}
		return p.printSorted(p.listDeclared(stack, lists[asked]))
	}
	return cmd
}

// printConfig prints the merged files. Like Compose, and unlike `docker stack config`, it doubles each dollar sign of
// an interpolated file, so that reading the output does not take a part of a password for a variable.
func (p *project) printConfig(files compose.Options, asJSON bool) error {
	var merged strings.Builder
	if err := compose.PrintProject(p.name, files, asJSON, &merged, p.cli.Err()); err != nil {
		return err
	}
	if err := p.checkExport(files); err != nil {
		return err
	}

	printed := merged.String()
	if !files.SkipInterpolation {
		printed = strings.ReplaceAll(printed, "$", "$$")
	}
	_, err := fmt.Fprint(p.cli.Out(), printed)
	return err
}

// checkExport keeps an operator's variable from reaching an admin-only service through a pipe, as in `compose config |
// docker stack deploy`. The swarm cannot tell who has chosen a value in the printed file.
func (p *project) checkExport(files compose.Options) error {
	isAdmin := files.Stored.Acceptance != ""
	if !isAdmin || len(files.Stored.Unaccepted) == 0 || files.SkipInterpolation {
		return nil
	}

	problem := fmt.Sprintf("operators have changed variables that no admin has accepted:\n"+
		"before you deploy this output, run 'shoal env accept -p %s'", p.name)
	if !p.cli.Out().IsTerminal() {
		return errors.New(problem)
	}

	fmt.Fprintln(p.cli.Err(), "WARNING:", problem)
	return nil
}

// listDeclared returns the names that the flag of `config` asks for.
func (p *project) listDeclared(stack *compose.Stack, flag string) (names []string) {
	switch flag {
	case "services":
		for _, s := range stack.Services {
			names = append(names, p.shorten(s.Name))
		}
		names = slices.DeleteFunc(names, stack.Outline().IsJob)
	case "images":
		for _, s := range stack.Services {
			names = append(names, cluster.ImageOf(&s))
		}
	case "profiles":
		names = stack.Outline().Profiles()
	default:
		names = stack.Outline().Keys(flag)
	}

	if _, hasDefault := stack.Networks[p.name+"_default"]; hasDefault && flag == "networks" {
		names = append(names, "default")
	}
	return names
}

// areDone reports whether the named services, or else all, are known to have completed.
func (p *project) areDone(ctx context.Context, names []string) bool {
	services, err := p.findServices(ctx, cluster.RoleViewer, names)
	if err != nil {
		return false
	}

	survey, err := observe.ReadStatus(ctx, p.cli.Cli, p.name)
	return err == nil && !slices.ContainsFunc(services, func(s swarm.Service) bool { return !survey.IsDone(s.Spec.Name) })
}

var errAllDone = errors.New("all services have completed")

// awaitAllDone returns errAllDone one look after [project.areDone], which leaves their last lines time to arrive.
func (p *project) awaitAllDone(ctx context.Context, names []string) error {
	for look, isDone := time.Tick(2*time.Second), false; ; isDone = p.areDone(ctx, names) {
		select {
		case <-look:
		case <-ctx.Done():
			return nil
		}
		if isDone {
			return errAllDone
		}
	}
}
