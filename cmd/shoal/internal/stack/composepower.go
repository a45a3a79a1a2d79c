package stack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// surveyInterval is how often a wait looks at the services.
	surveyInterval = 300 * time.Millisecond
	// maxEdits is how often a change is tried while the swarm writes to the same service.
	maxEdits = 5
)

// newPowerCommand returns a command that acts on the services which are meant to keep running.
func (p *project) newPowerCommand(
	name, short string,
	act func(context.Context, *pflag.FlagSet, []swarm.Service) error,
) *cobra.Command {
	return managerCommand(&cobra.Command{
		Use:   name + " [OPTIONS] [SERVICE...]",
		Short: short,
		RunE: func(cmd *cobra.Command, names []string) error {
			ctx, closeConnections := daemon.KeepConnections(cmd.Context(), p.cli.Client())
			defer closeConnections()

			services, err := p.findLasting(ctx, names)
			if err != nil {
				return err
			}
			return act(ctx, cmd.Flags(), services)
		},
	})
}

func (p *project) newStartCommand() *cobra.Command {
	cmd := p.newPowerCommand("start", "Start stopped services, after their dependencies",
		func(ctx context.Context, flags *pflag.FlagSet, services []swarm.Service) error {
			all, err := p.listDeployed(ctx)
			if err != nil {
				return err
			}

			services, err = p.dropRolledBackMigrations(ctx, all, services, flags.Args())
			if err != nil {
				return err
			}
			if err := p.start(ctx, append(services, all.findStoppedDependencies(services)...)); err != nil {
				return err
			}
			return p.wakeFor(ctx, p.listNames(services)...)
		})
	cmd.Flags().Bool("wait", true, "Accepted for compatibility; the command always waits")
	p.addWaitTimeoutFlag(cmd.Flags())
	return cmd
}

func (p *project) addWaitTimeoutFlag(flags *pflag.FlagSet) {
	flags.Uint32Var(&p.waitSeconds, "wait-timeout", 0, "Maximum time to wait for the services, in `seconds`")
}

func (p *project) newRestartCommand() *cobra.Command {
	cmd := p.newPowerCommand("restart", "Restart services by their update policy, without their pre_start hooks",
		func(ctx context.Context, flags *pflag.FlagSet, services []swarm.Service) error {
			all, err := p.listDeployed(ctx)
			if err != nil {
				return err
			}

			var names []string
			if flags.NArg() > 0 {
				names = p.listNames(services)
			}
			if len(names) > 0 && !isSet(flags, "no-deps") {
				services = p.addRestartedDependents(ctx, all, services)
			}

			services, err = p.dropRolledBackMigrations(ctx, all, services, names)
			if err != nil {
				return err
			}

			p.warnOfDrift(ctx, names, "", "A restart does not apply the folder. ")
			return p.restart(ctx, services)
		})
	cmd.Flags().Bool("no-deps", false, "Do not restart the dependents that have 'restart: true' in depends_on")
	return cmd
}

// addRestartedDependents adds the services whose depends_on asks for a restart together with one of the given ones.
func (p *project) addRestartedDependents(
	ctx context.Context, all serviceGraph, services []swarm.Service,
) []swarm.Service {
	outline := p.readOutline(ctx)
	for i := 0; i < len(services); i++ {
		for _, s := range all.list() {
			follows := outline.RestartsWith(p.shorten(s.Spec.Name), p.shorten(services[i].Spec.Name))
			if follows && !cluster.IsJob(&s.Spec) && !hasService(services, s.Spec.Name) {
				services = append(services, s)
			}
		}
	}
	return services
}

// findLasting is findServices without jobs. A service that is done, such as a migration, counts only if it is named.
func (p *project) findLasting(ctx context.Context, names []string) (lasting []swarm.Service, _ error) {
	services, err := p.findServices(ctx, cluster.RoleOperator, names)
	if err != nil {
		return nil, err
	}

	survey, err := deploy.TakeSurvey(ctx, p.cli.Cli, p.name)
	if err != nil {
		return nil, err
	}

	for _, s := range services {
		switch isJob := cluster.IsJob(&s.Spec); {
		case isJob && len(names) > 0:
			return nil, fmt.Errorf("%s is a job: 'shoal service run %s' runs it", p.shorten(s.Spec.Name), s.Spec.Name)
		case cluster.Scheduled(&s.Spec):
			fmt.Fprintln(p.cli.Err(), p.shorten(s.Spec.Name), "keeps to its schedule")
		case !isJob && (len(names) > 0 || !survey.IsDone(s.Spec.Name)):
			lasting = append(lasting, s)
		}
	}
	return lasting, nil
}

var errNoReplicas = errors.New("not started, for lack of replicas in the latest revision")

// start starts the services that were stopped, have exited for good, or whose hook has failed at their last start.
func (p *project) start(ctx context.Context, services []swarm.Service) error {
	survey, err := deploy.TakeSurvey(ctx, p.cli.Cli, p.name)
	if err != nil {
		return err
	}

	var pauses []error
	err = p.bringUp(ctx, services, func(s swarm.Service) error {
		for _, f := range survey.ListPauses(s.Spec.Name) {
			pauses = append(pauses, errors.New(f.String()))
		}

		if !survey.HasExited(s.Spec.Name) && !survey.HasFailedStart(s.Spec.Name) {
			return nil
		}
		return p.edit(ctx, s, "Starting", requestRestart)
	})
	return errors.Join(append(pauses, err)...)
}

// bringUp starts the stopped services and calls renew for the others, each once its dependencies among them meet their
// conditions. It then waits until all are up.
func (p *project) bringUp(ctx context.Context, services []swarm.Service, renew func(swarm.Service) error) error {
	all, err := p.listDeployed(ctx)
	if err != nil {
		return err
	}

	replicas, err := p.planStarts(ctx, all, services)
	if err != nil {
		return err
	}

	var goals []cluster.Dependency
	for _, stage := range all.splitIntoStages(services) {
		needed := slices.DeleteFunc(all.listDependencies(stage...), func(d cluster.Dependency) bool {
			return !hasService(services, d.Service)
		})
		if err := p.awaitConditions(ctx, needed); err != nil {
			return fmt.Errorf("%w\nShoal did not go on to %s", err, strings.Join(p.listNames(stage), ", "))
		}

		for _, s := range stage {
			if !isStopped(s.Spec) {
				p.awaitBackends(ctx, all, s, services)
				err = renew(s)
			} else if replicas[s.ID] > 0 {
				err = p.scale(ctx, s, "Starting", replicas[s.ID])
			}
			if err != nil {
				return err
			}

			goals = append(goals, cluster.Dependency{Service: s.Spec.Name})
		}
	}
	return p.awaitConditions(ctx, goals)
}

// planStarts returns the deployed number of replicas for each stopped service, by ID.
func (p *project) planStarts(
	ctx context.Context, all serviceGraph, services []swarm.Service,
) (map[string]uint64, error) {
	stopped := slices.DeleteFunc(slices.Clone(services), func(s swarm.Service) bool { return !isStopped(s.Spec) })
	if len(stopped) == 0 {
		return nil, nil
	}

	revisions, err := p.readRevisions(ctx) // it also tells the advice which files the stack was deployed from
	if err != nil {
		return nil, err
	}

	replicas := map[string]uint64{}
	var idle []string
	for _, s := range stopped {
		isMigration := all.isMigration(s.Spec.Name)
		replicas[s.ID] = revisions.findReplicas(&s.Spec, isMigration)

		// A rollback leaves a migration idle on purpose, and a deploy would run that of the release it has taken back.
		if replicas[s.ID] == 0 && (!isMigration || len(services) == 1) {
			idle = append(idle, p.shorten(s.Spec.Name))
		}
	}

	if len(idle) > 0 {
		err := fmt.Errorf("%w: run 'shoal deploy %s'", errNoReplicas, strings.Join(idle, " "))
		willRun := func(s swarm.Service) bool { return !isStopped(s.Spec) || replicas[s.ID] > 0 }
		if !slices.ContainsFunc(services, willRun) {
			return nil, err
		}
		fmt.Fprintln(p.cli.Err(), "WARNING:", err)
	}
	return replicas, nil
}

func replicasOf(spec swarm.ServiceSpec) uint64 {
	if r := spec.Mode.Replicated; r != nil && r.Replicas != nil {
		return *r.Replicas
	}
	return 1
}

func isStopped(spec swarm.ServiceSpec) bool { return replicasOf(spec) == 0 }

// restart replaces the tasks of each service by its update policy.
func (p *project) restart(ctx context.Context, services []swarm.Service) error {
	return p.bringUp(ctx, services, func(s swarm.Service) error {
		p.warnOfFreshFiles(&s.Spec)
		return p.edit(ctx, s, "Restarting", requestRestart)
	})
}

// warnOfFreshFiles says so if a restart does not keep the files of a service's containers, as Compose would.
func (p *project) warnOfFreshFiles(spec *swarm.ServiceSpec) {
	if !cluster.KeepsFiles(spec) || cluster.UpdateOrderOf(spec) != swarm.UpdateOrderStartFirst {
		return
	}

	warning := fmt.Sprintf("WARNING: %s restarts without downtime, so its new containers lack the files that the old "+
		"ones wrote outside volumes. Stopping and starting the service keeps such files.", p.shorten(spec.Name))
	fmt.Fprintln(p.cli.Err(), progress.Wrap(warning, "  "))
}

func requestRestart(spec *swarm.ServiceSpec) { cluster.RequestRestart(&spec.TaskTemplate) }

func (p *project) scale(ctx context.Context, s swarm.Service, verb string, replicas uint64) error {
	return p.edit(ctx, s, verb, func(spec *swarm.ServiceSpec) {
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	})
}

// edit updates a service. Unlike `service update`, it leaves the rest of the spec exactly as the revision has it.
func (p *project) edit(ctx context.Context, s swarm.Service, verb string, change func(*swarm.ServiceSpec)) error {
	fmt.Fprintln(p.cli.Out(), verb, p.shorten(s.Spec.Name))
	for try := 1; ; try++ {
		found, err := p.cli.Client().ServiceInspect(ctx, s.ID, client.ServiceInspectOptions{})
		if err != nil {
			return err
		}

		update := client.ServiceUpdateOptions{Version: found.Service.Version, Spec: found.Service.Spec}
		change(&update.Spec)
		result, err := p.cli.Client().ServiceUpdate(ctx, s.ID, update)
		for _, warning := range result.Warnings {
			if strings.HasSuffix(warning, shoalapi.SecondWriterRisk) { // the deploy has shown the others
				fmt.Fprintln(p.cli.Err(), "WARNING:", daemon.Printable(warning))
			}
		}
		if err == nil || try == maxEdits || !strings.Contains(err.Error(), "update out of sequence") {
			return err
		}
	}
}

// awaitConditions waits until each of the services is up or, if that is all that its condition asks for, has started.
func (p *project) awaitConditions(ctx context.Context, goals []cluster.Dependency) error {
	if len(goals) == 0 {
		return nil
	}

	return p.await(ctx, func(ctx context.Context) (pending string, _ error) {
		survey, err := deploy.TakeSurvey(ctx, p.cli, p.name)
		if err != nil {
			return "", err
		}

		for _, s := range survey.Services {
			isAwaited := slices.ContainsFunc(goals, func(goal cluster.Dependency) bool {
				return goal.Service == s.Name && !survey.Meets(s, goal)
			})
			if !isAwaited {
				continue
			}

			pending = p.shorten(s.Name) + ": " + survey.FindCause(s)
			if s.State == string(status.Failed) {
				return "", errors.New(strings.TrimSpace(pending + "\n" + survey.FindOverlapHint(s)))
			}
		}
		return pending, nil
	})
}

// await calls look until that names nothing that is pending, for as long as a deploy would wait.
func (p *project) await(ctx context.Context, look func(context.Context) (pending string, _ error)) error {
	if p.cli.InDryRun() {
		return nil
	}

	timeout := cmp.Or(time.Duration(p.waitSeconds)*time.Second, deploy.DefaultTimeout)
	errLate := errors.New("timed out") // a request, or the caller, may have another deadline
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errLate)
	defer cancel()

	last := "the manager does not answer"
	err := daemon.Poll(ctx, surveyInterval, func() (bool, error) {
		pending, err := look(ctx)
		last = cmp.Or(pending, last)
		return pending == "", err
	})
	if errors.Is(err, errLate) {
		return fmt.Errorf("timed out after %s: %s", timeout, last)
	}
	return err
}

// areDone reports whether the named services, or else all, are known to have completed.
func (p *project) areDone(ctx context.Context, names []string) bool {
	services, err := p.findServices(ctx, cluster.RoleViewer, names)
	if err != nil {
		return false
	}

	survey, err := deploy.TakeSurvey(ctx, p.cli.Cli, p.name)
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
