package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
)

// defaultGracePeriod is how long a task may take to stop, unless its service has a stop_grace_period.
const defaultGracePeriod = 10 * time.Second

func (p *project) newStopCommand() *cobra.Command {
	cmd := p.newPowerCommand("stop", "Stop services by scaling them to 0, dependents first",
		func(ctx context.Context, flags *pflag.FlagSet, services []swarm.Service) error {
			if err := p.readStopTimeout(flags, services); err != nil {
				return err
			}
			return p.stop(ctx, services)
		})
	addStopTimeoutFlag(cmd.Flags())
	return cmd
}

func addStopTimeoutFlag(flags *pflag.FlagSet) {
	flags.Uint16P("timeout", "t", 0, "Kill the tasks after this many `seconds` (default: stop_grace_period)")
}

// readStopTimeout sets p.killAfter. The client can only shorten the time that the nodes give a task.
func (p *project) readStopTimeout(flags *pflag.FlagSet, services []swarm.Service) error {
	if !flags.Changed("timeout") {
		return nil
	}

	seconds, _ := flags.GetUint16("timeout")
	timeout := time.Duration(seconds) * time.Second
	for _, s := range services {
		grace := *cmp.Or(s.Spec.TaskTemplate.ContainerSpec.StopGracePeriod, new(defaultGracePeriod))
		if timeout > grace {
			return fmt.Errorf("--timeout %d is longer than the stop_grace_period of %s, which is %s:\n"+
				"raise that in the file and deploy, or leave out --timeout", seconds, p.shorten(s.Spec.Name), grace)
		}
	}

	p.killAfter = &timeout
	return nil
}

func (p *project) newKillCommand() *cobra.Command {
	cmd := p.newPowerCommand("kill", "Stop services at once, or send their tasks a signal",
		func(ctx context.Context, flags *pflag.FlagSet, services []swarm.Service) error {
			signal, _ := flags.GetString("signal")
			if !slices.Contains([]string{"9", "KILL", "SIGKILL"}, strings.ToUpper(signal)) {
				return p.signalServices(ctx, services, signal)
			}

			p.killAfter = new(time.Duration)
			return p.stop(ctx, services) // or the swarm would replace the tasks
		})
	cmd.Flags().StringP("signal", "s", "SIGKILL", "Signal to send; only SIGKILL also scales the services to 0")
	return cmd
}

func (p *project) signalServices(ctx context.Context, services []swarm.Service, signal string) error {
	tasks, err := p.listContainers(ctx, services)
	if err != nil {
		return err
	}

	tasks = slices.DeleteFunc(tasks, func(t namedTask) bool { return !isAlive(t.Task) })
	if len(tasks) == 0 {
		return fmt.Errorf("no task is running: see 'shoal status %s'", p.name)
	}

	for _, t := range tasks {
		if p.cli.InDryRun() {
			dryrun.Note(p.cli, "> task "+t.name+": send "+signal)
			continue
		}

		fmt.Fprintln(p.cli.Out(), "Sending", signal, "to", t.name)
		if err := p.signalTask(ctx, t.Task, signal); err != nil {
			return fmt.Errorf("task %s: %w", t.name, err)
		}
	}
	return nil
}

func (p *project) signalTask(ctx context.Context, t swarm.Task, signal string) error {
	_, err := p.cli.Client().ContainerKill(ctx, containerOf(t), client.ContainerKillOptions{Signal: signal})
	return err
}

func (p *project) stop(ctx context.Context, services []swarm.Service) error {
	for _, s := range services {
		if s.Spec.Mode.Replicated == nil {
			return fmt.Errorf("%s is global, and cannot be stopped: name the others, or use 'shoal compose down'",
				p.shorten(s.Spec.Name))
		}
	}

	return p.endInOrder(ctx, services, func(s swarm.Service) error { return p.scale(ctx, s, "Stopping", 0) })
}

// endInOrder calls end for each service once the tasks of its dependents have ended, and waits for the last tasks.
func (p *project) endInOrder(ctx context.Context, services []swarm.Service, end func(swarm.Service) error) error {
	all, err := p.listDeployed(ctx)
	if err != nil {
		return err
	}

	for _, stage := range slices.Backward(all.splitIntoStages(services)) {
		for _, s := range stage {
			if err := end(s); err != nil {
				return err
			}
		}
		if err := p.awaitEnd(ctx, stage); err != nil {
			return err
		}
	}
	return nil
}

// awaitEnd waits until no reachable node runs a replica of the services, which may have been removed.
func (p *project) awaitEnd(ctx context.Context, services []swarm.Service) error {
	began := time.Now()
	return p.await(ctx, func(ctx context.Context) (pending string, _ error) {
		tasks, err := p.cli.Client().TaskList(ctx, client.TaskListOptions{Filters: deployed.Filter(p.name)})
		for _, t := range tasks.Items {
			isAwaited := slices.ContainsFunc(services, func(s swarm.Service) bool { return s.ID == t.ServiceID })
			if !isAwaited || t.Labels[cluster.LabelSide] != "" || !isAlive(t) || p.isNodeDown(ctx, t.NodeID) {
				continue
			}

			pending = fmt.Sprintf("task %s is %s", t.ID, t.Status.State)
			if err := p.killIfLate(ctx, t, began); err != nil {
				return "", err
			}
		}
		return pending, err
	})
}

// killIfLate kills a task that has had p.killAfter to stop.
func (p *project) killIfLate(ctx context.Context, t swarm.Task, stoppedAt time.Time) error {
	if p.killAfter == nil || time.Since(stoppedAt) < *p.killAfter {
		return nil
	}

	// After other errors, the task has just ended, or the next look tries again.
	if err := p.signalTask(ctx, t, "KILL"); errdefs.IsPermissionDenied(err) {
		return fmt.Errorf("task %s is stopping, but you may not kill it: %w", t.ID, err)
	}
	return nil
}

func (p *project) isNodeDown(ctx context.Context, id string) bool {
	found, err := p.cli.Client().NodeInspect(ctx, id, client.NodeInspectOptions{})
	return err == nil && found.Node.Status.State == swarm.NodeStateDown
}
