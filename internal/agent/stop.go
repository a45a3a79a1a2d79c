package agent

import (
	"context"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
)

// exitCodeKilled is the exit code of a program that SIGKILL has ended.
const exitCodeKilled = 128 + 9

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
		var grace *time.Duration
		grace, hookFailure = r.runPreStop(ctx)
		signaledAt := time.Now()
		if ctx.Err() != nil || !r.stopContainer(ctx, grace) {
			return false
		}

		if info, err := r.inspectContainer(ctx); err == nil {
			c = &swarm.ContainerStatus{ContainerID: r.containerID, ExitCode: info.State.ExitCode}

			hasUsedUpGrace := grace != nil && *grace > 0 && time.Since(signaledAt) >= *grace
			if hasUsedUpGrace && c.ExitCode == exitCodeKilled && r.state() == swarm.TaskStateRunning {
				r.reportKill(info.Config.StopSignal)
			}
		}
	}

	if !terminal {
		r.reportFinalWrites(ctx, false)
		r.report(swarm.TaskStateShutdown, "shutdown", hookFailure, c)
	}

	return ctx.Err() == nil
}

// reportKill notes that the task's program did not stop by itself, unless the task has a more telling finding.
func (r *runner) reportKill(signal string) {
	if r.currentDiagnosis().finding == nil {
		r.reportFinding(explainKill(r.currentTask(), signal))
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
	opts := engine.StopOptions{Timeout: timeout}
	grace := r.currentTask().StopGracePeriod()

	return r.retryUntilDone(ctx, "stop", func() error {
		ctx, cancel := context.WithTimeout(ctx, grace+killTimeout)
		defer cancel()
		return r.agent.cfg.Engine.Stop(ctx, r.containerID, opts)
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
	for backoff := minEngineBackoff; ; backoff = min(2*backoff, maxEngineBackoff) {
		err := op()
		if err == nil || errdefs.IsNotFound(err) {
			return true
		}
		if ctx.Err() != nil {
			return false
		}

		r.log.Error("cannot "+verb+" the container", "container", r.containerID, "error", err, "again", backoff)
		if wait.Sleep(ctx, backoff) != nil {
			return false
		}
	}
}
