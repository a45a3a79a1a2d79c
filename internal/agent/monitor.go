package agent

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// findingDelay is how long a container may take to get ready before the reason is reported. Many programs listen
	// on loopback, or fail their health check, while they initialize.
	findingDelay = 5 * time.Second
	// rewordInterval limits how often only the message of a finding changes. A health check may print the time.
	rewordInterval = 10 * time.Second

	// pollInterval is the longest pause between two checks while somebody waits for their result.
	pollInterval = time.Second
	// The pause between two checks of a running task's sockets grows up to restInterval, or up to outageInterval while
	// a routed port has no listener.
	restInterval   = time.Minute
	outageInterval = 5 * time.Second
)

// monitor follows a task's container from its start to its exit. It reports the task as running once it has passed its
// health check, serves its awaited ports and answers its routes, and until then reports why not. It stops a container
// that is unhealthy or misses its deadline.
type monitor struct {
	runner    *runner
	info      *container.InspectResponse // as of the monitor's start
	startedAt time.Time                  // of the container, on the monotonic clock
	health    healthState
	routes    routeState
	activity  activityHistory
	helpers   sync.WaitGroup

	nextCheck  time.Time // zero if only an event calls for another check
	reportedAt time.Time // of the present finding
	missedPort bool      // the previous check found that a port had lost its listener
	worksSince time.Time // see hasWaitedForExpectedPorts
	hasScanned bool      // the present request for a scan is answered
	isPaused   bool      // by a user
	stopReason string    // why the monitor has stopped the container

	loopbackWorkAt time.Time // see watchLoopback
}

// startMonitor starts the container's monitor. The caller must call stop, which waits for the monitor to exit and
// returns why it has stopped the container, or "". stop may be called again.
func (r *runner) startMonitor(ctx context.Context) (stop func() (reason string)) {
	ctx, cancel := context.WithCancel(ctx)
	m := &monitor{runner: r}
	m.helpers.Go(func() { m.run(ctx) })

	return func() string {
		cancel()
		m.helpers.Wait()
		return m.stopReason
	}
}

func (m *monitor) run(ctx context.Context) {
	r := m.runner
	r.retryUntilDone(ctx, "inspect", func() (err error) {
		m.info, err = r.inspectContainer(ctx)
		return err
	})
	if m.info == nil || !m.info.State.Running {
		return
	}

	// The container may be older than this daemon, whose restart must not extend the deadline.
	m.startedAt = time.Now()
	if at, err := time.Parse(time.RFC3339Nano, m.info.State.StartedAt); err == nil {
		m.startedAt = m.startedAt.Add(-max(time.Since(at), 0))
	}

	m.isPaused = m.info.State.Paused
	m.followHealth(ctx)
	for ctx.Err() == nil {
		t, _, changed := r.watchTask()
		m.stopReason = m.check(ctx, t)
		if m.stopReason != "" {
			// As in Docker, the task fails only after its container has exited, so that the replacement finds the
			// slot, ports and volumes free.
			r.log.Warn("stopping the container", "container", r.containerID, "reason", m.stopReason)
			r.stopContainer(ctx, r.gracePeriod())
			return
		}

		m.waitForNextCheck(ctx, changed)
	}
}

// checkAgainIn asks for another check after d at the latest.
func (m *monitor) checkAgainIn(d time.Duration) {
	if at := time.Now().Add(d); m.nextCheck.IsZero() || at.Before(m.nextCheck) {
		m.nextCheck = at
	}
}

func (m *monitor) waitForNextCheck(ctx context.Context, taskChanged <-chan struct{}) {
	var due <-chan time.Time
	if !m.nextCheck.IsZero() {
		due = time.After(time.Until(m.nextCheck))
	}

	m.nextCheck = time.Time{}
	select {
	case status := <-m.health.statuses:
		m.health.setStatus(status)
	case result := <-m.health.probe:
		m.health.finishProbe(result)
	case statuses := <-m.routes.attempt:
		m.finishAttempt(statuses)
	case <-m.runner.pauseChanged:
		m.readPause(ctx)
	case <-taskChanged:
	case <-due:
	case <-ctx.Done():
	}
}

// check looks at the container and reports what has changed. It returns why the container must be stopped, or "".
func (m *monitor) check(ctx context.Context, t *cluster.Task) (stopReason string) {
	r := m.runner
	isStarting := cluster.StateBefore(r.state(), swarm.TaskStateRunning)
	t = r.readSockets(t, m.info)
	r.freeListings(t)
	r.noteFirstConnection(ctx, t) // after the sockets, because a program migrates before it listens

	// Most programs are about to listen at this point, and should not get a connection that nobody has asked for.
	lacksPort := t.CheckPorts(awaitedPorts(t)) != nil || checkExpectedPorts(t) != nil
	isTooEarly := isStarting && time.Since(m.startedAt) < listenTimeout && lacksPort
	if t.Sockets != nil && !isTooEarly {
		r.testPorts(ctx, t, m.info)
	}

	m.readHealthLog(ctx)
	if ctx.Err() != nil {
		return "" // the test connections may have been cut short
	}

	m.takeBaseline(ctx, t)
	m.answerRecheck(ctx, t)
	m.answerScanRequest(ctx, t)

	// As in Compose, a patient task may fail its health check until it is ready for the first time.
	isExcused := (isStarting && t.IgnoresHealthUntilReady) || (!isStarting && t.OutlastsBadHealth())
	if m.health.status == container.Unhealthy && !isExcused {
		r.reportFinding(m.health.finding())
		return cluster.UnhealthyContainer
	}

	if isStarting {
		return m.checkStarting(ctx, t)
	}

	m.checkRunning(ctx, t)
	return ""
}

// checkStarting reports a starting task as running if it is ready, and otherwise why it is not.
func (m *monitor) checkStarting(ctx context.Context, t *cluster.Task) (stopReason string) {
	r := m.runner
	portFinding, missingPort := t.CheckPorts(awaitedPorts(t)), checkExpectedPorts(t)
	if missingPort != nil && !m.hasWaitedForExpectedPorts(t) {
		portFinding = cmp.Or(portFinding, missingPort)
	}

	if portFinding == nil && m.health.isPassing() {
		portFinding = m.checkRoutes(ctx, t)
	}

	if portFinding == nil && m.health.isPassing() {
		r.updateStartup(func(s *cluster.Startup) { s.HasMissedPorts = missingPort != nil })
		if missingPort == nil || !m.awaitsVerdict(t) {
			m.checkRunning(ctx, t)
			r.report(swarm.TaskStateRunning, r.startedMessage(), r.firewallWarning(), nil)
			return ""
		}
		portFinding = missingPort
	}

	age := time.Since(m.startedAt)
	m.checkAgainIn(pollInterval)
	if portFinding != nil {
		// An update waits for this port, so the pauses stay a small part of the time that the start takes.
		m.checkAgainIn(max(minListenBackoff, min(age/4, maxListenBackoff), age/50))
	}

	m.probeEarly(ctx, t, age)
	m.explainHealth(ctx, age)
	m.watchForIdleness(ctx, t, age)

	timeout, isOverdue := m.checkDeadline(t)
	if busy := m.watchLoopback(t); busy != nil && portFinding != nil && !isOverdue {
		portFinding = busy
	}

	if age < findingDelay && !isOverdue {
		if t.HasListener() && t.Readiness.ReportsSockets {
			r.reportSockets(t.Sockets) // the connections of other services may be waiting for that
		}
		return ""
	}

	r.reportSockets(t.Sockets)
	finding := m.chooseFinding(t, portFinding)
	if !isOverdue {
		m.updateFinding(finding)
		return ""
	}

	finding = cmp.Or(finding, lateHealthFinding(timeout))
	if t.SurvivesReadyTimeout {
		m.noteConnectionAtDeadline()
		finding.IsOverdue = true
		m.updateFinding(finding)
		return ""
	}

	r.reportFinding(finding)
	if finding.Kind == cluster.FindingHealthCheck {
		return cluster.UnhealthyContainer // without the check's output, since every user may read a task's error
	}
	return fmt.Sprintf("not ready within %s: %s", timeout, finding.Message)
}

// chooseFinding returns the most telling reason why a task is still starting, or nil.
func (m *monitor) chooseFinding(t *cluster.Task, portFinding *cluster.Finding) *cluster.Finding {
	if m.health.isPassing() {
		return portFinding
	}

	// A wrong port or address is often why the health check fails. The lack of any listener explains less than the
	// check's output does.
	if portFinding != nil && hasListener(t.Sockets) {
		return portFinding
	}
	return cmp.Or(m.health.finding(), portFinding)
}

// checkDeadline returns how long a starting task may take, and whether it has taken longer.
func (m *monitor) checkDeadline(t *cluster.Task) (timeout time.Duration, isOverdue bool) {
	if t.Readiness != nil && t.Readiness.Timeout > 0 {
		return t.Readiness.Timeout, time.Since(m.startedAt) >= t.Readiness.Timeout
	}

	timeout = cluster.DefaultReadyTimeout
	switch {
	case m.health.status == container.Starting: // the default never cuts a longer start_period short
		return timeout, false
	case m.health.status == container.Unhealthy && !cluster.IsComposeMode(t.Labels):
		return timeout, time.Since(m.health.changedAt) >= timeout // the mode swarm counts from the last retry
	}

	return timeout, time.Since(m.startedAt) >= timeout
}

// checkRunning keeps the finding and the sockets of a running task current. Managers compare these with its routes.
func (m *monitor) checkRunning(ctx context.Context, t *cluster.Task) {
	r := m.runner
	m.watchSettling(ctx, t)

	reported := r.currentDiagnosis()
	switch {
	case m.isPaused:
		m.updateFinding(newFinding(cluster.FindingPaused, "has a paused task"))
	case m.health.status == container.Unhealthy:
		finding := cmp.Or(m.health.finding(), newFinding(cluster.FindingHealthCheck, "fails its health check"))
		finding.IsOverdue = true
		m.updateFinding(finding)
	case t.Recheck <= reported.rechecked, isPause(reported.finding), isLeftRunning(reported.finding):
		m.updateFinding(nil)
	case m.health.hasProbedSinceRecheck():
		m.updateFinding(cmp.Or(m.health.finding(), m.routes.failure))
	case m.health.status == container.NoHealthcheck:
		m.updateFinding(m.routes.failure)
	}

	if t.Sockets == nil {
		r.reportSockets(nil)
		return
	}

	age := time.Since(m.startedAt)
	m.checkAgainIn(min(max(age/2, pollInterval), restInterval))
	if t.CheckPorts(t.Readiness.Routed, nil) != nil {
		m.checkAgainIn(outageInterval)
	}
	if age < cluster.PortPatience && !t.HasListener() && maySleep(t) {
		m.checkAgainIn(pollInterval) // after a sleep, its successor waits only for the ports that are known
	}

	// A server may close its port for a moment when it reloads, so a loss counts only if the next check confirms it.
	isUnconfirmed := hasLostPort(t, reported.sockets) && !m.missedPort
	m.missedPort = isUnconfirmed
	isInitializing := age < findingDelay && !hasListener(t.Sockets)
	if isUnconfirmed || isInitializing {
		m.checkAgainIn(pollInterval)
		return
	}

	// That a worker has no listener is not worth a write to the Raft log.
	if reported.sockets == nil && !hasListener(t.Sockets) && len(watchedPorts(t)) == 0 {
		return
	}

	r.reportSockets(t.Sockets)
}

func isLeftRunning(f *cluster.Finding) bool {
	return f != nil && f.IsOverdue && f.Kind != cluster.FindingRoute
}

// hasLostPort reports whether the task no longer serves a watched port that it served with the earlier sockets.
func hasLostPort(t *cluster.Task, earlier *cluster.Sockets) bool {
	before := cluster.ShallowCopy(t)
	before.Sockets = earlier
	return slices.ContainsFunc(watchedPorts(t), func(port uint16) bool { return before.Serves(port) && !t.Serves(port) })
}

// updateFinding reports a finding, which may be nil, unless it only rewords a recent one.
func (m *monitor) updateFinding(f *cluster.Finding) {
	old := m.runner.currentDiagnosis().finding
	if f != nil && old != nil {
		isRewording := f.Kind == old.Kind && f.IsOverdue == old.IsOverdue
		isTooSoon := f.Kind == cluster.FindingHealthCheck && time.Since(m.reportedAt) < rewordInterval
		if isRewording && isTooSoon {
			return
		}
	}

	m.reportedAt = time.Now()
	m.runner.reportFinding(f)
}
