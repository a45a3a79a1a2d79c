package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/strlist"
)

func (p *project) newRunCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "run [OPTIONS] SERVICE [COMMAND] [ARG...]",
		Short: "Run a command in a new task of a service",
		Long: `Run a command in a new task of a service, after starting its dependencies.

The task has the service's deployed settings, and the image of a preceding
'build' or 'pull' in this folder. The command is refused if your files or
variables give the service or its dependencies other settings.`,
		Args: cli.RequiresMinArgs(1),
		RunE: p.runOneOff,
	})

	flags := cmd.Flags()
	addProcessFlags(flags)
	flags.String("entrypoint", "", "Overwrite the entrypoint of the service and its image")
	flags.Bool("rm", false, "Accepted for compatibility; the task is always removed")
	flags.Bool("build", false, "Build the service's image first")
	flags.Bool("init", true, "Run an init inside the container that forwards signals")
	for _, name := range []string{"no-deps", "allow", "skip-untracked", "unlock", "quiet"} {
		flags.AddFlag(p.deployFlags.Lookup(name))
	}
	return cmd
}

func (p *project) runOneOff(cmd *cobra.Command, args []string) error {
	image, err := p.prepareRun(cmd.Context(), cmd.Flags(), args[0])
	if err != nil {
		return err
	}

	p.cli.EndMasking() // the command's output may be a dump
	daemon.DropReadAhead(cmd.Context())
	services, err := p.findServices(cmd.Context(), cluster.RoleOperator, args[:1])
	if err != nil {
		return err
	}

	words := append([]string{"--"}, args[1:]...) // `service run` would take flags here
	words = p.passProcess(cmd.Flags(), services[0].Spec.Name, words)
	allow, _ := cmd.Flags().GetStringSlice("allow")
	own := []string{"--image=" + image, "--allow=" + strings.Join(allow, ",")}
	return delegate(cmd, "service run", append(own, words...)...)
}

// prepareRun makes a service and its dependencies ready for a one-off command. It returns the image that replaces the
// deployed one, or "".
func (p *project) prepareRun(ctx context.Context, flags *pflag.FlagSet, name string) (image string, _ error) {
	all, err := p.listDeployed(ctx)
	if err != nil {
		return "", err
	}

	// The deploy reports errors in the files.
	if outline, _ := compose.ReadOutline(p.files); outline.ForbidsManualRun(name) {
		return "", fmt.Errorf("job %s runs only on its schedule: remove `manual: false` from its triggers", name)
	}

	opts, err := p.deployOptions([]string{name})
	if err != nil {
		return "", err
	}
	opts.IsQuiet = opts.IsQuiet || !p.cli.Out().IsTerminal() // a pipe is for the command's output

	service := all[p.name+"_"+name]
	isIdle, err := p.isOnlyForCommands(ctx, service)
	switch hasFiles := len(p.files.Files) > 0; {
	case err != nil:
	case isIdle && hasFiles:
		opts.SkipsDependencies = isSet(flags, "no-deps")
		err = p.deployForRun(ctx, opts, len(all) > 0)
	case hasFiles || isSet(flags, "build"):
		image, err = p.chooseRunImage(ctx, opts, flags)
	}

	if image != "" && hasVolumes(all) {
		fmt.Fprintln(p.cli.Err(), noCheckpointWarning)
	}

	if err != nil || isSet(flags, "no-deps") {
		return image, err
	}
	return image, p.startDependencies(ctx, name)
}

// noCheckpointWarning comes before a command in an image that is not deployed, which is typically a migration.
const noCheckpointWarning = `Warning: 'run' takes no checkpoint, and that of the next deploy comes too late
to undo a migration by this command. For an undo, migrate in a pre_start hook:
see 'shoal docs migrations'.`

// hasVolumes reports whether any of the services writes to a volume. A command can reach a database in each of them.
func hasVolumes(all map[string]swarm.Service) bool {
	isWrittenVolume := func(m mount.Mount) bool { return m.Type == mount.TypeVolume && cluster.HoldsData(m) }
	for _, s := range all {
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && slices.ContainsFunc(c.Mounts, isWrittenVolume) {
			return true
		}
	}
	return false
}

// isOnlyForCommands reports whether no deploy has given the service replicas. s is zero if it does not exist.
func (p *project) isOnlyForCommands(ctx context.Context, s swarm.Service) (bool, error) {
	if s.ID == "" || !cluster.IsStopped(&s.Spec) {
		return s.ID == "", nil
	}

	plan, err := p.operator().plan(ctx, p.newRequest(cluster.OperationStart, []string{s.Spec.Name}))
	return !slices.Contains(listPlanned(plan), s.Spec.Name), err
}

// deployForRun deploys a service without replicas, and its missing dependencies. It changes no other service, because
// the folder may be out of date.
func (p *project) deployForRun(ctx context.Context, opts deploy.Options, isStackDeployed bool) error {
	if err := checkUpgrade(ctx, p.cli); err != nil {
		return err
	}

	name := opts.Services[0]
	opts.Replicas, opts.KeepsDependencies, opts.IsForCommand = map[string]uint64{name: 0}, true, true

	if isStackDeployed && p.hasFolder() {
		drifts, _ := deploy.FindDrift(ctx, p.cli, opts) // the deploy reports the error
		for _, drift := range drifts {
			if !drift.IsNew && drift.Service != name {
				return fmt.Errorf("%s shares files with %s, which this folder would change (%s).\n"+
					"Review and apply that first:\n  %s", name, drift.Service, strings.Join(drift.Keys, ", "),
					p.spellUp(ctx, "--plan", []string{drift.Service}))
			}
		}
	}

	if isStackDeployed && !opts.SkipsDependencies {
		if _, err := p.compareForRun(ctx, opts); err != nil {
			return err
		}
	}

	submitted, err := deploy.Start(ctx, p.cli, opts)
	if err != nil {
		return err
	}
	return submitted.Wait(ctx)
}

// chooseRunImage returns the image that this folder has built or pulled for a deployed service, or "". It refuses the
// folder's other changes.
func (p *project) chooseRunImage(ctx context.Context, opts deploy.Options, flags *pflag.FlagSet) (string, error) {
	if isSet(flags, "build") {
		if err := deploy.Build(ctx, p.cli, opts); err != nil {
			return "", err
		}
		daemon.DropReadAhead(ctx)
	}

	opts.IsQuiet, opts.SkipsDependencies = true, isSet(flags, "no-deps")
	drift, err := p.compareForRun(ctx, opts)
	if err != nil {
		return "", err
	}

	image, err := deploy.FindPendingImage(ctx, p.cli, opts, drift)
	switch {
	case err != nil:
	case slices.Contains(drift.Keys, "image") && drift.Image != image:
		fmt.Fprintf(p.cli.Err(), "WARNING: the image of %s lacks changes in this folder: add --build.\n", drift.Service)
	case image != "":
		fmt.Fprintln(p.cli.Err(), "Using the image of the last build or pull, which is not deployed yet.")
	}
	return image, err
}

// compareForRun refuses a command whose files differ from the deployed settings that it would get or reach: one that is
// meant for a test database must not run against production's. It returns the difference of the command's service.
func (p *project) compareForRun(ctx context.Context, opts deploy.Options) (own deploy.Drift, err error) {
	own.Service, opts.KeepsDependencies = opts.Services[0], false
	if !p.hasFolder() {
		return own, errors.New("the command did not run: a file from standard input cannot be compared with what is " +
			"deployed. Name a file with -f")
	}

	useDeployed := fmt.Sprintf("To use the deployed settings, run from another folder, with -p %s.", p.name)
	drifts, err := deploy.FindDrift(ctx, p.cli, opts)
	if err != nil {
		return own, fmt.Errorf("%w\nThe command did not run, since your files could not be compared with the stack.\n%s",
			err, useDeployed)
	}

	var others []deploy.Drift
	for _, drift := range drifts {
		if drift.Service == own.Service {
			own = drift
		}

		isDeployedNext := opts.IsForCommand && (drift.IsNew || drift.Service == own.Service)
		drift.Keys = slices.DeleteFunc(slices.Clone(drift.Keys), strlist.Among([]string{"image", "deploy.replicas"}))
		if len(drift.Keys) > 0 && !isDeployedNext {
			others = append(others, drift)
		}
	}
	if len(others) == 0 {
		return own, nil
	}

	return own, fmt.Errorf("the command did not run: it would get the deployed settings, and yours differ:\n%s\n%s\n"+
		"-e changes a variable, --no-deps leaves dependencies out, and another name after\n"+
		"-p makes a separate stack. To review the changes for this stack:\n  %s",
		strings.Join(p.describeDrift(others), "\n"), useDeployed, p.spellUp(ctx, "--dry-run", opts.Services))
}

// startDependencies starts the stopped services that the named one depends on.
func (p *project) startDependencies(ctx context.Context, name string) error {
	r := p.newRequest(cluster.OperationStart, []string{name})
	r.OnlyDependencies = true

	// Most commands have nothing to start, and so must work in the middle of an upgrade too.
	o := operator{dryrun.NewCli(stderrCli{p.cli.Cli}), p.name} // standard output is for the command
	if plan, err := o.plan(ctx, r); err != nil || len(plan.Stages) == 0 {
		return err
	}
	return o.run(ctx, r)
}
