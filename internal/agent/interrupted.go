package agent

import (
	"cmp"
	"context"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// A task that is ended from outside, by a restart of its container or with its machine, is reported as shut down. Its
// exit code says nothing about its program, so it neither completes nor fails; see [cluster.Task.WasInterrupted].

// exitUnobserved is the engine's exit code for a container whose end nothing has recorded, as in a power cut.
const exitUnobserved = 255

// RestartTask stops a task's running container, so that the managers replace the task whatever its restart policy. It
// returns false, and does nothing, unless the container belongs to a replica that the agent is running.
func (a *Agent) RestartTask(ctx context.Context, c *container.InspectResponse, o engine.StopOptions) (bool, error) {
	r := a.findReplicaRunner(c)
	if r == nil {
		return false, nil
	}

	if r.protectsRequests() {
		o.Timeout = cmp.Or(o.Timeout, new(r.currentTask().StopGracePeriod()))
		r.awaitRelease(ctx)
		r.finishRequests(ctx, c, *o.Timeout, r.diesOfSignal(c, o.Signal))
	}

	r.isRestarting.Store(true)
	err := r.stopWhileServing(ctx, c, o)
	if errdefs.IsInvalidArgument(err) { // after any other error, the signal may have been sent
		r.isRestarting.Store(false)
	}
	if err != nil {
		r.reportStopPhase("") // the container may run on, and must get connections again
	}
	return true, err
}

// FindReplica returns the task of a container, or nil unless that is a replica that the agent is running.
func (a *Agent) FindReplica(c *container.InspectResponse) *cluster.Task {
	if r := a.findReplicaRunner(c); r != nil {
		return r.currentTask()
	}
	return nil
}

func (a *Agent) findReplicaRunner(c *container.InspectResponse) *runner {
	r := a.findRunner(c.Config.Labels[labelTaskID])
	if r == nil || !c.State.Running || cluster.Terminal(r.state()) {
		return nil
	}
	if status := r.containerStatus(); status == nil || status.ContainerID != c.ID || r.currentTask().IsSide() {
		return nil
	}
	return r
}

// wasEndedByMachine reports whether the container has exited with the code because its machine went down.
func (r *runner) wasEndedByMachine(ctx context.Context, code int) bool {
	if r.wasFoundExited && code == exitUnobserved {
		return true
	}
	if r.agent.cfg.WentDown == nil || (code == 0 && trustsCleanExit(r.currentTask())) {
		return false
	}

	info, err := r.inspectContainer(ctx)
	if err != nil { // the engine may be stopping too
		return r.agent.cfg.WentDown(time.Now())
	}

	started, _ := time.Parse(time.RFC3339Nano, info.State.StartedAt)
	return r.agent.cfg.WentDown(started)
}

// trustsCleanExit reports whether exit code 0 completes the task even during a shutdown, because it must not run twice.
func trustsCleanExit(t *cluster.Task) bool {
	isSwarmJob := t.JobIteration != nil && !cluster.IsComposeMode(t.Labels)
	return isSwarmJob || (!returnsAfterReboot(t) && !isServer(t))
}

// isServer reports whether a port or a route leads to the task. Such a program exits with 0 because it was told to
// stop, and not because its work is done.
func isServer(t *cluster.Task) bool {
	if t.IsSide() || t.JobIteration != nil || t.Readiness == nil {
		return false
	}
	return len(t.Readiness.Routed) > 0 || len(t.Readiness.Published) > 0
}

// returnsAfterReboot reports whether the managers replace the task when its machine has gone down.
func returnsAfterReboot(t *cluster.Task) bool {
	policy := cmp.Or(t.Spec.RestartPolicy, &swarm.RestartPolicy{})
	return !t.IsSide() && policy.Condition != swarm.RestartPolicyConditionNone
}

// wasCreatedBeforeBoot reports whether the task's container is older than this start of the machine.
func (r *runner) wasCreatedBeforeBoot(ctx context.Context) bool {
	info, err := r.inspectContainer(ctx)
	if err != nil || r.agent.cfg.WentDown == nil {
		return false
	}

	created, err := time.Parse(time.RFC3339Nano, info.Created)
	return err == nil && r.agent.cfg.WentDown(created)
}

// endWithMachine ends a task whose machine has gone down. If nothing replaces the task, it returns an *exitError, so
// that users are told of a failure.
func (r *runner) endWithMachine(code int) error {
	if !returnsAfterReboot(r.currentTask()) {
		return &exitError{code: code, reason: cluster.MessageMachineDown}
	}

	r.reportInterrupted(cluster.MessageMachineDown, code)
	return nil
}

func (r *runner) reportInterrupted(message string, code int) {
	r.log.Info("task ended", "reason", message)
	r.reportFinding(nil)
	r.report(swarm.TaskStateShutdown, message, "", &swarm.ContainerStatus{ContainerID: r.containerID, ExitCode: code})
}
