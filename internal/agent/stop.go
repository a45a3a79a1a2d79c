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
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// exitCodeSignaled plus a signal's number is the exit code of a program that the signal has ended.
	exitCodeSignaled = 128
	exitCodeKilled   = exitCodeSignaled + 9
)

// shutDown stops the task's container, if any, and reports the task as shut down unless it is already in a terminal
// state. It returns false if ctx is done first.
func (r *runner) shutDown(ctx context.Context) bool {
	terminal := cluster.Terminal(r.state())
	var c *swarm.ContainerStatus
	if r.containerID == "" && !terminal {
		// An interrupted create call may have left a container behind.
		info, err := r.inspectByName(ctx, taskName(r.currentTask()))
		if err == nil && info.Config.Labels[labelTaskID] == r.id {
			r.containerID = info.ID
		}
	}

	hookFailure := ""
	if r.containerID != "" {
		running := r.findRunningContainer(ctx)
		hasHooks := len(cluster.HooksOf(&r.currentTask().Spec, cluster.LabelPreStop)) > 0
		if running != nil {
			isAbrupt := !hasHooks && r.diesOfSignal(running, "")
			r.finishRequests(ctx, running, r.currentTask().StopGracePeriod(), isAbrupt)
		}

		var grace *time.Duration
		grace, hookFailure = r.runPreStop(ctx)
		processes := r.listProcesses(running, "")
		if hasHooks {
			running = nil // a hook may have saved the program's state, so a later write would be lost
		}

		signaledAt := time.Now()
		if ctx.Err() != nil || !r.stopProcesses(ctx, running, grace) {
			return false
		}
		if len(processes) > 0 && r.currentDiagnosis().stop != "" {
			processes[0].HandlesSignal = false // its handler was gone after the signal
		}

		if info, err := r.inspectContainer(ctx); err == nil {
			c = &swarm.ContainerStatus{ContainerID: r.containerID, ExitCode: info.State.ExitCode}

			hasUsedUpGrace := grace != nil && *grace > 0 && time.Since(signaledAt) >= *grace
			r.reportKill(stopOutcome{processes, stopSignalOf(info), c.ExitCode, hasUsedUpGrace})
		}
	}

	if !terminal {
		r.reportFinalWrites(ctx, false)
		r.report(swarm.TaskStateShutdown, "shutdown", hookFailure, c)
	}

	return ctx.Err() == nil
}

// Process is a process in a container.
type Process struct {
	Name string
	// HandlesSignal means that it has a handler for the container's stop signal, blocks it, or waits for it.
	HandlesSignal bool
}

// stopOutcome is how a container has answered its stop signal.
type stopOutcome struct {
	processes      []Process // as of just before the signal; see listProcesses
	signal         string
	exitCode       int
	hasUsedUpGrace bool
}

// findRunningContainer returns the container of a task that is running or rests in its start. It returns nil if that
// has exited or the engine has no answer.
func (r *runner) findRunningContainer(ctx context.Context) *container.InspectResponse {
	if r.state() != swarm.TaskStateRunning && !r.restsInItsStart() {
		return nil
	}

	info, err := r.inspectContainer(ctx)
	if err != nil || !info.State.Running {
		return nil
	}
	return info
}

// listProcesses returns the processes of the task's container, which may be nil, or nil if they are unknown. The first
// is the task's command, which alone gets the signal. An empty signal means the container's own.
func (r *runner) listProcesses(c *container.InspectResponse, signal string) []Process {
	if r.agent.cfg.ListProcesses == nil || c == nil {
		return nil
	}

	processes := r.agent.cfg.ListProcesses(c.State.Pid, cmp.Or(signal, stopSignalOf(c)))
	if hasInit(r.currentTask()) && len(processes) > 0 {
		return processes[1:]
	}
	return processes
}

func stopSignalOf(c *container.InspectResponse) string { return cmp.Or(c.Config.StopSignal, "SIGTERM") }

func hasInit(t *cluster.Task) bool {
	spec := t.Spec.ContainerSpec
	return spec != nil && spec.Init != nil && *spec.Init
}

// reportKill notes if a program of the task did not stop by itself, unless the task has a more telling finding.
func (r *runner) reportKill(o stopOutcome) {
	finding := r.currentDiagnosis().finding
	if r.state() == swarm.TaskStateRunning && (finding == nil || isPause(finding)) {
		r.reportFinding(explainKill(r.currentTask(), o))
	}
}

// gracePeriod returns the timeout for stopping the container. It is nil if only the container knows it, because the
// task's record is gone.
func (r *runner) gracePeriod() *time.Duration {
	t := r.currentTask()
	status := r.containerStatus()
	lastSeenRunning := status != nil && status.PID != 0

	switch {
	case t.Spec.ContainerSpec == nil:
		return nil
	case cluster.Terminal(r.state()) && !lastSeenRunning:
		return new(time.Duration(0)) // it was restarted, and the task's successor may be running already
	}

	return new(t.StopGracePeriod())
}

// stopContainer stops the container, and kills it after the timeout. It returns false if ctx is done first.
func (r *runner) stopContainer(ctx context.Context, timeout *time.Duration) bool {
	return r.stopProcesses(ctx, nil, timeout)
}

// stopProcesses is like stopContainer. running is the result of findRunningContainer.
func (r *runner) stopProcesses(ctx context.Context, running *container.InspectResponse, timeout *time.Duration) bool {
	opts := engine.StopOptions{Timeout: timeout}
	grace := r.currentTask().StopGracePeriod()

	return r.retryUntilDone(ctx, "stop", func() error {
		ctx, cancel := context.WithTimeout(ctx, grace+killTimeout)
		defer cancel()

		if running == nil {
			return r.agent.cfg.Engine.Stop(ctx, r.containerID, opts)
		}
		return r.stopWhileServing(ctx, running, opts)
	})
}

// removeContainer removes the task's container, if any, retrying until ctx is done.
func (r *runner) removeContainer(ctx context.Context) {
	if r.containerID == "" {
		return
	}

	r.retryUntilDone(ctx, "remove", func() error {
		release, err := r.agent.limiter.acquire(ctx, r.currentTask().ServiceID, priorityNormal)
		if err != nil {
			return err
		}
		defer release()

		ctx, cancel := context.WithTimeout(ctx, engineCallTimeout)
		defer cancel()
		return r.agent.cfg.Engine.Purge(ctx, r.containerID, true)
	})
}

// retryUntilDone calls op with backoff until it succeeds or the container no longer exists. It returns false if ctx
// is done first. verb names the operation in the log.
func (r *runner) retryUntilDone(ctx context.Context, verb string, op func() error) bool {
	backoff := wait.NewBackoff(minEngineBackoff, maxEngineBackoff)
	for {
		err := op()
		if err == nil || errdefs.IsNotFound(err) {
			return true
		}
		if ctx.Err() != nil {
			return false
		}

		pause := backoff.NextBackOff()
		r.log.Error("cannot "+verb+" the container", "container", r.containerID, "error", err, "again", pause)
		if wait.Sleep(ctx, pause) != nil {
			return false
		}
	}
}
