package agent

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
)

// unhealthyContainer is Docker's error text for a task that failed its health check.
const unhealthyContainer = "dockerexec: unhealthy container"

// healthResult records whether a container was stopped for being unhealthy.
type healthResult struct{ unhealthy atomic.Bool }

// startHealthMonitor runs monitorHealth in a goroutine. The caller must call stop, which waits for it to exit.
func (r *runner) startHealthMonitor(ctx context.Context) (result *healthResult, stop func()) {
	result = &healthResult{}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})

	go func() {
		defer close(done)
		r.monitorHealth(ctx, result)
	}()

	return result, func() {
		cancel()
		<-done
	}
}

// monitorHealth reports the task as running once its container is healthy, and stops the container if it becomes
// unhealthy.
func (r *runner) monitorHealth(ctx context.Context, result *healthResult) {
	known := container.HealthStatus("")
	backoff := minEngineBackoff
	for {
		health, err := r.agent.cfg.Engine.WaitHealth(ctx, r.containerID, known)
		switch {
		case ctx.Err() != nil || errdefs.IsNotFound(err):
			return
		case err != nil:
			r.log.Warn("cannot watch the container's health",
				"container", r.containerID, "error", err, "again", backoff)
			if wait.Sleep(ctx, backoff) != nil {
				return
			}

			backoff = min(2*backoff, maxEngineBackoff)
			continue
		}

		backoff = minEngineBackoff
		known = health
		switch health {
		case container.NoHealthcheck:
			return
		case container.Healthy:
			// A task that is already running, perhaps since before a daemon restart, keeps its timestamp.
			if cluster.StateBefore(r.state(), swarm.TaskStateRunning) {
				r.report(swarm.TaskStateRunning, r.startedMessage(), "", nil)
			}
		case container.Unhealthy:
			if r.recoversInTime(ctx) {
				continue
			}

			// As in Docker, the task fails only after its container has exited, so that the replacement finds the
			// slot, ports and volumes free.
			result.unhealthy.Store(true)
			r.log.Warn("stopping the unhealthy container", "container", r.containerID)
			r.stopContainer(ctx, r.gracePeriod())
			return
		}
	}
}

// firstHealthTimeout is how long a patient task may stay unhealthy before it has passed its first check.
const firstHealthTimeout = 10 * time.Minute

// recoversInTime waits for a slow starter, as Compose does. It returns false if the task is to be stopped.
func (r *runner) recoversInTime(ctx context.Context) bool {
	if !r.currentTask().IsPatient || !cluster.StateBefore(r.state(), swarm.TaskStateRunning) {
		return false
	}

	r.report(swarm.TaskStateStarting, r.message(), "its health check has not passed yet", nil)
	patience, cancel := context.WithTimeout(ctx, firstHealthTimeout)
	defer cancel()

	_, err := r.agent.cfg.Engine.WaitHealth(patience, r.containerID, container.Unhealthy)
	return err == nil || ctx.Err() != nil
}

const (
	// listenTimeout is how long a container without a health check gets to start listening. Most need milliseconds.
	// The limit is short because some never listen, and Docker does not wait at all.
	listenTimeout = time.Second
	// The pause between two checks of the container's sockets grows by half each time, within these bounds. A check
	// walks the kernel's socket tables, so a steady pace would cost a slow server more than its start.
	minListenBackoff = 5 * time.Millisecond
	maxListenBackoff = 100 * time.Millisecond
)

// waitUntilListening waits briefly for the container to accept connections. The routing mesh sends a task traffic as
// soon as it is reported running, so an earlier report would cause refused connections. It skips tasks that are not
// on the mesh or have a health check.
func (r *runner) waitUntilListening(taskCtx context.Context, info *container.InspectResponse) {
	if info.State.Health != nil || !meshAddr(r.currentTask()).IsValid() {
		return
	}

	r.report(swarm.TaskStateStarting, "starting", "", runningStatus(info))
	ctx, cancel := context.WithTimeout(taskCtx, listenTimeout)
	defer cancel()

	for backoff := minListenBackoff; ; backoff = min(backoff*3/2, maxListenBackoff) {
		// Give up on an error: the container may have exited.
		if ok, err := r.agent.cfg.Host.Listens(info.State.Pid); ok || err != nil {
			return
		}
		if wait.Sleep(ctx, backoff) != nil {
			return
		}
	}
}
