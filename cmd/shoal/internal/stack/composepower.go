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

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// surveyInterval is how often a wait looks at the services.
	surveyInterval = 300 * time.Millisecond
	// maxEdits is how often a change is tried while the swarm writes to the same service.
	maxEdits = 5
)

// newPowerCommands returns `compose stop`, `start` and `restart`.
func (p *project) newPowerCommands() []*cobra.Command {
	newCommand := func(name, short string, act func(context.Context, []swarm.Service) error) *cobra.Command {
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
				return act(ctx, services)
			},
		})
	}

	return []*cobra.Command{
		newCommand("stop", "Stop services by scaling them to 0", p.stop),
		newCommand("start", "Start stopped services with their deployed number of replicas", p.start),
		newCommand("restart", "Restart services without running their pre_start hooks", p.restart),
	}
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
		switch isJob := status.IsJob(&s); {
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

func (p *project) stop(ctx context.Context, services []swarm.Service) error {
	for _, s := range services {
		if s.Spec.Mode.Replicated == nil {
			return fmt.Errorf("%s is global, and cannot be stopped: name the others, or use 'shoal compose down'",
				p.shorten(s.Spec.Name))
		}
	}

	for _, s := range services {
		if err := p.scale(ctx, s, "Stopping", 0); err != nil {
			return err
		}
	}

	return p.await(ctx, func(ctx context.Context) (string, error) {
		tasks, err := p.listTasks(ctx, services...)
		for _, t := range tasks {
			if isAlive(t) && !p.isNodeDown(ctx, t.NodeID) {
				return fmt.Sprintf("task %s is %s", t.ID, t.Status.State), nil
			}
		}
		return "", err
	})
}

func (p *project) isNodeDown(ctx context.Context, id string) bool {
	found, err := p.cli.Client().NodeInspect(ctx, id, client.NodeInspectOptions{})
	return err == nil && found.Node.Status.State == swarm.NodeStateDown
}

func (p *project) start(ctx context.Context, services []swarm.Service) error {
	var idle []string
	for _, s := range services {
		if !isStopped(s.Spec) {
			continue
		}

		replicas, err := p.findDeployedReplicas(ctx, s.Spec.Name)
		if err != nil {
			return err
		}

		if replicas == 0 {
			idle = append(idle, p.shorten(s.Spec.Name))
		} else if err := p.scale(ctx, s, "Starting", replicas); err != nil {
			return err
		}
	}

	if len(idle) > 0 {
		err := fmt.Errorf("not started, for lack of replicas in the latest revision: run 'shoal deploy %s'",
			strings.Join(idle, " "))
		if len(idle) == len(services) {
			return err
		}
		fmt.Fprintln(p.cli.Err(), "WARNING:", err)
	}
	return p.awaitUp(ctx, services)
}

// findDeployedReplicas returns the number that the latest revision has for a service, or 0.
func (p *project) findDeployedReplicas(ctx context.Context, service string) (uint64, error) {
	all, err := deployed.Revisions(ctx, p.cli.Client(), p.name)
	if len(all) == 0 {
		return 0, err
	}

	latest, err := cluster.ParseRevision(&all[len(all)-1].Spec)
	for _, spec := range latest.Services {
		if spec.Name == service {
			return replicasOf(spec), err
		}
	}
	return 0, err
}

func replicasOf(spec swarm.ServiceSpec) uint64 {
	if r := spec.Mode.Replicated; r != nil && r.Replicas != nil {
		return *r.Replicas
	}
	return 1
}

func isStopped(spec swarm.ServiceSpec) bool { return replicasOf(spec) == 0 }

// restart forces an update of each service. That would run pre_start steps, so a service with some is stopped and
// started instead.
func (p *project) restart(ctx context.Context, services []swarm.Service) error {
	for _, s := range services {
		var err error
		switch hasSteps := len(cluster.HooksOf(&s.Spec.TaskTemplate, cluster.LabelPreStart)) > 0; {
		case isStopped(s.Spec): // start sees to it
		case hasSteps && s.Spec.Mode.Replicated != nil:
			err = p.stopAndStart(ctx, s)
		default:
			if hasSteps {
				fmt.Fprintf(p.cli.Err(), "WARNING: %s is global, so its pre_start hooks run again\n",
					p.shorten(s.Spec.Name))
			}
			err = p.edit(ctx, s, "Restarting", func(spec *swarm.ServiceSpec) { spec.TaskTemplate.ForceUpdate++ })
		}
		if err != nil {
			return err
		}
	}
	return p.start(ctx, services)
}

// stopAndStart gives the service its replicas back even after an interrupt.
func (p *project) stopAndStart(ctx context.Context, s swarm.Service) error {
	dryrun.Note(p.cli, "> service "+s.Spec.Name+": stop all tasks, and start new ones")
	err := p.stop(ctx, []swarm.Service{s})

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()

	return errors.Join(err, p.scale(ctx, s, "Starting", replicasOf(s.Spec)))
}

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
		_, err = p.cli.Client().ServiceUpdate(ctx, s.ID, update) // its warnings are the deploy's
		if err == nil || try == maxEdits || !strings.Contains(err.Error(), "update out of sequence") {
			return err
		}
	}
}

func (p *project) awaitUp(ctx context.Context, services []swarm.Service) error {
	return p.await(ctx, func(ctx context.Context) (pending string, _ error) {
		survey, err := deploy.TakeSurvey(ctx, p.cli, p.name)
		if err != nil {
			return "", err
		}

		for _, s := range survey.Services {
			isAwaited := slices.ContainsFunc(services, func(other swarm.Service) bool { return other.ID == s.ID })
			if !isAwaited || s.State == string(status.Up) {
				continue
			}

			pending = p.shorten(s.Name) + ": " + survey.FindCause(s)
			if s.State == string(status.Failed) {
				return "", errors.New(pending)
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

	ctx, cancel := context.WithTimeout(ctx, deploy.DefaultTimeout)
	defer cancel()

	last := "the manager does not answer"
	err := daemon.Poll(ctx, surveyInterval, func() (bool, error) {
		pending, err := look(ctx)
		last = cmp.Or(pending, last)
		return pending == "", err
	})
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("timed out after %s: %s", deploy.DefaultTimeout, last)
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
