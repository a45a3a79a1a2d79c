package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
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

	deploy := newDeployCommand(dockerCLI)
	for _, name := range []string{"file", "project-name", "profile", "env-file"} {
		parent.Flags().AddFlag(deploy.Flags().Lookup(name))
	}

	p := &project{cli: dockerCLI, flags: parent.Flags()}
	parent.AddCommand(p.newUpCommand(deploy), p.newDownCommand(), p.newConfigCommand(), p.newValidateCommand())
	parent.AddCommand(p.newPsCommand(), p.newLogsCommand(), p.newExecCommand(), p.newRunCommand(deploy.Flags()))
	parent.AddCommand(p.newBuildCommand(deploy.Flags()), p.newPullCommand())
	parent.AddCommand(p.newPowerCommands()...)
	parent.AddCommand(newSchemaCommand())
	return parent
}

// counterparts holds what to use in place of Docker Compose's other commands.
var counterparts = map[string]string{
	"watch": "shoal deploy --watch",
	"ls":    "shoal stack ls",
	"scale": "shoal service scale STACK_SERVICE=NUMBER",
}

func refuseOtherCommands(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && counterparts[args[0]] != "" {
		return fmt.Errorf("shoal: unknown command: shoal compose %s\n\nUse '%s'", args[0], counterparts[args[0]])
	}
	return cli.NoArgs(cmd, args)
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
	flags.Bool("force-recreate", false, "Also restart the services that have not changed")
	flags.Bool("remove-orphans", false, "Remove the services that are not in the files")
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

		prunes := isSet(flags, "remove-orphans") || isSet(flags, "prune")
		_ = deploy.Flags().Set("prune", strconv.FormatBool(prunes)) // both exist
		_ = deploy.Flags().Set("pull", strconv.FormatBool(*pull == "always"))
		deploy.SetContext(cmd.Context())
		return p.runUp(cmd, names, func() error { return deploy.RunE(deploy, names) })
	}
	return cmd
}

func (p *project) runUp(cmd *cobra.Command, names []string, deploy func() error) error {
	ctx, flags := cmd.Context(), cmd.Flags()
	follows, recreates := !isSet(flags, "detach") && !isSet(flags, "wait"), isSet(flags, "force-recreate")
	if (follows || recreates) && slices.Contains(filesOf(flags), "-") && !flags.Changed("project-name") {
		return errors.New("name the stack with -p, since a file from standard input can be read only once")
	}

	var err error
	if recreates {
		err = p.recreate(ctx, names, deploy)
	} else {
		err = deploy()
	}
	if err != nil || !follows {
		return err
	}

	return p.followLogs(cmd, names)
}

func (p *project) followLogs(cmd *cobra.Command, names []string) error {
	ctx := cmd.Context()
	err := p.find()
	if err != nil {
		return err
	}
	if p.areDone(ctx, names) {
		return delegate(cmd, "compose logs", append([]string{"--tail=100"}, names...)...)
	}

	// Compose ends with its last container.
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)

	watcher.Go(func() { cancel(p.awaitAllDone(ctx, names)) })
	cmd.SetContext(ctx)

	fmt.Fprintln(p.cli.Err(), "Following the logs. Ctrl-C ends this, and leaves the stack running.")
	err = delegate(cmd, "compose logs", append([]string{"--follow", "--tail=100"}, names...)...)
	if errors.Is(context.Cause(ctx), errAllDone) {
		return nil
	}
	return err
}

// recreate deploys, and then restarts the services whose tasks that has not replaced.
func (p *project) recreate(ctx context.Context, names []string, deploy func() error) error {
	if err := p.find(); err != nil {
		return err
	}

	before, err := deployed.Services(ctx, p.cli.Client(), p.name)
	if err != nil {
		return err
	}
	if err := deploy(); err != nil {
		return err
	}

	services, err := p.findLasting(ctx, names)
	if err != nil {
		return err
	}
	return p.restart(ctx, slices.DeleteFunc(services, func(s swarm.Service) bool {
		old, existed := before[s.Spec.Name]
		return !existed || !cluster.SameTemplate(&old.Spec, &s.Spec)
	}))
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
		Use:                   "config [OPTIONS]",
		Short:                 "Print the merged files, with their variables filled in",
		Args:                  cli.NoArgs,
		DisableFlagsInUseLine: true,
	}
	quiet := cmd.Flags().BoolP("quiet", "q", false, "Only check the files")
	lists := cmd.Flags().Bool("services", false, "Print the names of the services")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		files, err := p.findFileOptions(cmd.Context(), "")
		if err != nil {
			return err
		}
		if !*quiet && !*lists {
			return compose.PrintConfig(files, p.cli.Out(), p.cli.Err())
		}

		stack, err := compose.Load(p.name, files, p.cli.Err())
		if err != nil || *quiet {
			return err
		}
		for _, s := range stack.Services {
			fmt.Fprintln(p.cli.Out(), p.shorten(s.Name))
		}
		return nil
	}
	return cmd
}
