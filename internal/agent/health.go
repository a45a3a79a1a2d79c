package agent

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// unhealthyContainer is why a task failed whose container its health check condemned; Docker's words.
const unhealthyContainer = "dockerexec: unhealthy container"

// healthResult is what became of a container's health checks.
type healthResult struct{ unhealthy atomic.Bool }

// startHealthMonitor follows the health of a container that runs: its task runs once it is healthy, and it is stopped when it
// is unhealthy. The function that is returned ends that; it must be called.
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

func (r *runner) monitorHealth(ctx context.Context, result *healthResult) {
	known := container.HealthStatus("")
	backoff := minEngineBackoff
	for {
		health, err := r.agent.cfg.Engine.WaitHealth(ctx, r.containerID, known)
		switch {
		case ctx.Err() != nil || errdefs.IsNotFound(err):
			return
		case err != nil:
			r.log.Warn("cannot follow the health of the container", "container", r.containerID, "error", err, "again", backoff)
			if sleepContext(ctx, backoff) != nil {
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
			if cluster.Before(r.state(), swarm.TaskStateRunning) { // else it has been running, also before the daemon was started again
				r.report(swarm.TaskStateRunning, "started", "", nil)
			}
		case container.Unhealthy:
			// Docker fails the task when the container has gone, so that the next one has its slot, its ports and its volumes
			// for itself.
			result.unhealthy.Store(true)
			r.log.Warn("the container is unhealthy and is stopped", "container", r.containerID)
			r.stopContainer(ctx)
			return
		}
	}
}

const (
	// listenTimeout is how long a container that nobody checks has for its first socket. Most need some milliseconds; one
	// that never listens, or only later, is not held up any longer, since Docker does not wait at all.
	listenTimeout = time.Second
	// listenPollInterval is the time between two looks.
	listenPollInterval = 5 * time.Millisecond
)

// waitUntilListening waits until the container of a task listens that is to get connections from the routing mesh as soon as it runs, so
// that none is refused. A health check knows better, if there is one.
func (r *runner) waitUntilListening(taskCtx context.Context, info *container.InspectResponse) {
	if info.State.Health != nil || !meshAddr(r.currentTask()).IsValid() {
		return
	}

	r.report(swarm.TaskStateStarting, "starting", "", runningStatus(info))
	ctx, cancel := context.WithTimeout(taskCtx, listenTimeout)
	defer cancel()

	for {
		// That it cannot be told is no reason to wait: the container may have ended.
		if ok, err := r.agent.cfg.Host.Listens(info.State.Pid); ok || err != nil {
			return
		}
		if sleepContext(ctx, listenPollInterval) != nil {
			return
		}
	}
}
