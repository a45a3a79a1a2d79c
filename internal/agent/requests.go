package agent

import (
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/network/sockets"
)

// This file keeps the stop of a container from failing requests. See docs/internals/design/readiness.md.

const (
	// maxFirstRequestTime is how long the stop signal waits for the first answer on a connection.
	maxFirstRequestTime = 10 * time.Second
	// maxLaterRequestTime is the same for a later answer. It is shorter, because a blocking read from a queue and the
	// pong of a WebSocket look like such requests, and visitors wait meanwhile.
	maxLaterRequestTime = 5 * time.Second
	// arrivalTime is how long a request may follow its connection, or the task's removal from the load balancers. Later
	// ones are not awaited, or a client that always has the next request ready would hold every stop up.
	arrivalTime     = time.Second
	requestInterval = 25 * time.Millisecond
	// maxResetsAtOnce keeps the list of connections fresh, since one that was idle may get a request at any moment.
	maxResetsAtOnce = 64

	// signalReactionTime is how long a program gets to die of its stop signal. It is shorter than the second after
	// which TCP repeats a SYN, so that a waiting client's next attempt succeeds.
	signalReactionTime = 500 * time.Millisecond
	// minServingGrace is the shortest grace period in which it pays to give a task connections again.
	minServingGrace = 2 * time.Second
	// maxReleaseTime is how long the managers get to take a task out of the load balancers. They may be unreachable.
	maxReleaseTime = 5 * time.Second
)

// protectsRequests reports whether the task is a running server whose service lets new connections wait. A container
// without addresses of its own shares its sockets with other programs.
func (r *runner) protectsRequests() bool {
	t := r.currentTask()
	isServer := !t.IsSide() && t.JobIteration == nil && len(t.NetworksAttachments) > 0
	return isServer && r.state() == swarm.TaskStateRunning &&
		cluster.QueueTimeout(&swarm.ServiceSpec{Annotations: t.Annotations}) > 0
}

// finishRequests waits until the container has answered the requests that are under way, but no longer than the limit.
// Many programs drop them on their stop signal.
//
// With isAbrupt, the program is known to die without closing its connections in order. Its idle ones are then reset
// during the wait. Otherwise clients with keep-alive would take turns, and some request would always be under way.
func (r *runner) finishRequests(ctx context.Context, c *container.InspectResponse, limit time.Duration, isAbrupt bool) {
	cfg := &r.agent.cfg
	if cfg.ListConnections == nil || !r.protectsRequests() {
		return
	}

	began := time.Now()
	for time.Since(began) < limit {
		connections, err := cfg.ListConnections(c.State.Pid)
		isAwaited := func(c sockets.Connection) bool { return isRequestUnderWay(c, time.Since(began)) }
		if err != nil || !slices.ContainsFunc(connections, isAwaited) {
			return
		}

		if isAbrupt && cfg.ResetConnection != nil {
			idle := slices.DeleteFunc(connections, func(c sockets.Connection) bool { return !isBetweenRequests(c) })
			for _, connection := range idle[:min(len(idle), maxResetsAtOnce)] {
				_ = cfg.ResetConnection(c.State.Pid, connection) // if this fails, it ends with the program
			}
		}

		if wait.Sleep(ctx, requestInterval) != nil {
			return
		}
	}
}

// isBetweenRequests reports whether a client has its whole answer, and has not sent the next request.
func isBetweenRequests(c sockets.Connection) bool {
	isAnswered := c.HasSent && c.SinceSent <= c.SinceReceived && c.Unread == 0 && c.Unacknowledged == 0
	return c.IsInbound && !c.Remote.Addr().IsLoopback() && isAnswered && c.SinceSent >= requestInterval
}

// diesOfSignal reports whether the container's command has no handler for a signal that an init will pass on to it.
func (r *runner) diesOfSignal(c *container.InspectResponse, signal string) bool {
	return hasInit(r.currentTask()) && r.lacksHandler(c, signal)
}

// isRequestUnderWay reports whether a stop that has waited for so long should go on waiting for a connection.
func isRequestUnderWay(c sockets.Connection, waited time.Duration) bool {
	hasArrivedInTime := c.SinceSent > waited-arrivalTime
	isUnanswered := c.Unread > 0 || c.SinceReceived < c.SinceSent

	switch {
	case !c.IsInbound, c.Remote.Addr().IsLoopback(), waited >= maxFirstRequestTime:
		return false
	case c.Unsent > 0: // a download, unless its client has stopped reading
		return c.SinceSent < maxLaterRequestTime
	case !c.HasReceived: // a browser opens connections that it may never use
		return !c.HasSent && c.SinceReceived < arrivalTime && hasArrivedInTime
	case !c.HasSent:
		return hasArrivedInTime
	}
	return isUnanswered && hasArrivedInTime && max(c.SinceReceived, waited) < maxLaterRequestTime
}

// stopWhileServing is [Engine.Stop] for a running container. A program that ignores its stop signal keeps its whole
// grace period, but gets new connections during that time, as it would under Compose. If its start has come to a
// standstill, it has nothing to finish, and is killed at once: visitors are waiting for its successor.
func (r *runner) stopWhileServing(ctx context.Context, c *container.InspectResponse, o engine.StopOptions) error {
	eng := r.agent.cfg.Engine
	isStuck := r.restsInItsStart()
	affectsVisitors := isStuck || (r.protectsRequests() && r.listens(c))
	if o.Timeout == nil || *o.Timeout < minServingGrace || !affectsVisitors {
		return eng.Stop(ctx, c.ID, o)
	}

	grace, killAt := *o.Timeout, time.Now().Add(*o.Timeout)
	running, noteExit := context.WithCancel(ctx)
	stopped := make(chan error, 1)
	go func() {
		defer noteExit()
		o.Timeout = new(grace + maxReleaseTime + maxFirstRequestTime) // the kill below comes first
		stopped <- eng.Stop(ctx, c.ID, o)
	}()

	// Only the time after the signal tells. Under an init, a program without a handler dies of it. Node's own
	// handler removes itself and raises the signal again, which process 1 does not get.
	isIgnored := wait.Sleep(running, signalReactionTime) == nil && r.lacksHandler(c, o.Signal)
	if isIgnored && isStuck {
		killAt = time.Now()
	} else if isIgnored && r.listens(c) {
		r.reportStopPhase(cluster.StopIgnored)

		// A handler that has removed itself may yet close the port.
		for time.Now().Before(killAt) && r.listens(c) && running.Err() == nil {
			_ = wait.Sleep(running, min(maxListenBackoff, time.Until(killAt)))
		}

		r.awaitRelease(running)
		r.finishRequests(running, c, grace, !time.Now().Before(killAt))
	}

	if wait.Sleep(running, time.Until(killAt)) == nil {
		_ = eng.Kill(running, c.ID, "") // if this fails, the container has exited or the call of Stop kills it
	}
	return <-stopped
}

// restsInItsStart reports whether the task has never been ready, and has done nothing for [cluster.RestTime].
func (r *runner) restsInItsStart() bool {
	return r.state() == swarm.TaskStateStarting && r.currentDiagnosis().startup.IsResting
}

// lacksHandler reports whether the container's command is known not to handle the signal.
func (r *runner) lacksHandler(c *container.InspectResponse, signal string) bool {
	processes := r.listProcesses(c, signal)
	return len(processes) > 0 && !processes[0].HandlesSignal
}

// listens reports whether the container has a TCP port that other containers can reach.
func (r *runner) listens(c *container.InspectResponse) bool {
	listening, err := r.agent.cfg.Host.ListSockets(c.State.Pid)
	return err == nil && (&cluster.Task{Sockets: &cluster.Sockets{Listening: listening}}).HasListener()
}

// awaitRelease asks the managers to send the task no more connections, and waits until every node has stopped.
func (r *runner) awaitRelease(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxReleaseTime)
	defer cancel()

	r.reportStopPhase(cluster.StopPending)
	for {
		t, deleted, changed := r.watchTask()
		if t.Released || deleted {
			return
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (r *runner) reportStopPhase(phase cluster.StopPhase) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if phase != r.diagnosis.stop && !cluster.Terminal(r.status.State) {
		r.diagnosis.stop = phase
		r.queueDiagnosisLocked(0)
	}
}
