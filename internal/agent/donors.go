package agent

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
)

// A task may run in a namespace of another task of its stack, its donor; see [cluster.LabelNetworkOf]. It has no other
// network, waits until a donor runs on its node, and is shut down when that one exits.

const donorPollInterval = 250 * time.Millisecond

// joinDonors waits for the task's donors, and names their containers in spec.
func (r *runner) joinDonors(taskCtx context.Context, t *cluster.Task, spec *engine.Spec) error {
	for _, label := range cluster.DonorLabels {
		name := t.Spec.ContainerSpec.Labels[label]
		if name == "" {
			continue
		}

		donor, id, err := r.waitForDonor(taskCtx, name)
		if err != nil {
			return err
		}
		if label == cluster.LabelPIDOf {
			spec.HostConfig.PidMode = container.PidMode("container:" + id)
			continue
		}

		egress, _ := cluster.EgressOf(donor.Labels) // its container was created with them
		if spec.Ingress.IsValid() || spec.Egress != nil && spec.Egress.String() != egress.String() {
			return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
				"in the network of %s, a task has no route or %s of its own: give them to %[1]s", name, cluster.LabelEgress))
		}
		spec.HostConfig.NetworkMode, spec.Egress = container.NetworkMode("container:"+id), nil
	}
	return nil
}

// waitForDonor returns a task of the named service whose container runs, and the ID of that.
func (r *runner) waitForDonor(taskCtx context.Context, name string) (*cluster.Task, string, error) {
	// The donor may be replaced until the task is due. But a pre-start hook becomes due only after it is prepared.
	if !r.currentTask().IsHook() {
		if err := r.waitUntilDue(taskCtx); err != nil {
			return nil, "", err
		}
	}

	r.report(r.state(), "waiting for a task of "+name+" on this node", "", nil)
	for {
		if donor := r.findDonor(name); donor != nil {
			if info, err := r.inspectByName(taskCtx, taskName(donor)); err == nil && info.State.Running {
				return donor, info.ID, nil
			}
		}
		if wait.Sleep(taskCtx, donorPollInterval) != nil {
			return nil, "", context.Cause(taskCtx)
		}
	}
}

// findDonor returns the started replica with the lowest slot of a service in the task's stack, or nil. If the task
// depends on that service's health, this holds for each of its starts: a VPN may not be up before.
func (r *runner) findDonor(name string) (donor *cluster.Task) {
	r.agent.mu.Lock()
	defer r.agent.mu.Unlock()

	own := r.currentTask()
	stack := own.Labels[cluster.LabelStack]
	dependencies, _ := cluster.ParseDependencies(own.Labels) // validated with the spec
	needsHealth := slices.ContainsFunc(dependencies, func(d cluster.Dependency) bool {
		return d.Service == name && d.Condition != cluster.ServiceStarted
	})

	for _, other := range r.agent.runners {
		t, deleted, _ := other.watchTask()
		if t.ServiceName != stack+"_"+name || t.Labels[cluster.LabelStack] != stack ||
			deleted || !t.WantsToRun() || t.IsSide() || t.IsCanary() {
			continue
		}

		state := other.state()
		isUp := state == swarm.TaskStateRunning || state == swarm.TaskStateStarting && !needsHealth
		if isUp && (donor == nil || t.Slot < donor.Slot) {
			donor = t
		}
	}
	return donor
}

// waitForExitWithDonors is [runner.waitForExit], but returns errStopRequested once the container of a donor has exited.
func (r *runner) waitForExitWithDonors(ctx, taskCtx context.Context) error {
	if len(cluster.Donors(&r.currentTask().Spec)) == 0 {
		return r.waitForExit(ctx, taskCtx)
	}

	info, err := r.inspectContainer(ctx)
	if err != nil {
		return err
	}

	taskCtx, cancel := context.WithCancelCause(taskCtx)
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer cancel(nil)

	for _, id := range []string{info.HostConfig.NetworkMode.ConnectedContainer(), info.HostConfig.PidMode.Container()} {
		if id != "" && info.State.Running {
			watchers.Go(func() {
				r.waitUntilGone(taskCtx, id)
				cancel(errStopRequested)
			})
		}
	}
	return r.waitForExit(ctx, taskCtx)
}

// waitUntilGone waits until a container does not run, or ctx is done.
func (r *runner) waitUntilGone(ctx context.Context, id string) {
	r.retryUntilDone(ctx, "watch the donor of", func() error {
		exit, err := r.agent.cfg.Engine.Wait(ctx, id, container.WaitConditionNotRunning)
		if err != nil {
			return err
		}

		select {
		case result := <-exit:
			return result.Err
		case <-ctx.Done():
			return nil
		}
	})
}
