package agent

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/sockets"
)

// This file watches what a task does during its start: whether a task that is not ready has come to a standstill, and
// whether a running one is still loading. See docs/internals/design/readiness.md.

const (
	sampleInterval = time.Second
	// busyCPUShare is the part of one CPU above which a program is at work. A reloader that polls its files takes less.
	busyCPUShare = 0.1
	// busyDiskBytes is how much a program may read and write in [cluster.IdleTime] and still be idle, as for its log.
	busyDiskBytes = 256 << 10
	// steadySamples is how many samples in a row make a program busy, or settled. A single one may have met a timer.
	steadySamples = 2

	// A worker is first sampled shortly before the default monitor period ends, since most are at rest by then.
	firstSettleSample = 2 * time.Second
	lastSettleSample  = 5 * time.Second

	postgresPort = 5432
)

// activityHistory is what a [monitor] remembers of its container's activity.
type activityHistory struct {
	last      engine.Activity
	sampledAt time.Time
	// busySamples and calmSamples count the latest samples in a row that were so. One of them is 0.
	busySamples, calmSamples int

	idleSince     time.Time
	idleDiskBytes uint64    // as of idleSince
	workedAt      time.Time // zero until it has been seen at work
	connectedAt   time.Time // when it last had an outbound connection

	// stirredAt is when it last changed its listeners, used an outbound connection, or waited on one.
	stirredAt     time.Time
	socketChanges int // as of the last check

	hasAnswered bool // see [monitor.hasAnswered]
	// unreadAt is when a request last waited for a program that had neither read it nor answered any other.
	unreadAt time.Time
}

func (h *activityHistory) add(a engine.Activity, now time.Time) {
	// The sum falls when a process exits that nobody waits for, which is activity too.
	usedCPU := (a.CPUTime - h.last.CPUTime).Abs()
	isBusy := a.IsRunnable || usedCPU.Seconds() > busyCPUShare*now.Sub(h.sampledAt).Seconds()

	switch {
	case h.sampledAt.IsZero():
		h.idleSince, h.idleDiskBytes = now, a.DiskBytes
	case isBusy:
		h.busySamples, h.calmSamples = h.busySamples+1, 0
	default:
		h.busySamples, h.calmSamples = 0, h.calmSamples+1
	}
	h.last, h.sampledAt = a, now

	usesDisk := a.DiskBytes < h.idleDiskBytes || a.DiskBytes-h.idleDiskBytes > busyDiskBytes
	if h.busySamples >= steadySamples || usesDisk {
		h.noteWork()
	}
}

// hasVerdict reports whether there have been two samples to compare.
func (h *activityHistory) hasVerdict() bool { return h.busySamples+h.calmSamples > 0 }

// hasUnreadRequest reports whether a request has waited within the last samples.
func (h *activityHistory) hasUnreadRequest() bool {
	return time.Since(h.unreadAt) < steadySamples*sampleInterval
}

// noteWork starts the idle time anew.
func (h *activityHistory) noteWork() {
	h.workedAt, h.idleSince, h.idleDiskBytes = h.sampledAt, h.sampledAt, h.last.DiskBytes
}

// noteOutbound adds the state of the outbound connections to the latest sample.
func (h *activityHistory) noteOutbound(o sockets.Outbound) {
	if !o.IsOpen {
		return
	}

	// One long statement shows as a wait, and a migration of many short ones as traffic. A pool shows neither.
	h.connectedAt = h.sampledAt
	if o.AwaitsAnswer {
		h.stirredAt = h.sampledAt
	} else if o.QuietFor < h.sampledAt.Sub(h.stirredAt) {
		h.stirredAt = h.sampledAt.Add(-o.QuietFor)
	}
}

// sampleActivity takes a sample if one is due, and reports whether it has.
func (m *monitor) sampleActivity(ctx context.Context) bool {
	if wait := sampleInterval - time.Since(m.activity.sampledAt); wait > 0 {
		m.checkAgainIn(wait)
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	m.checkAgainIn(sampleInterval)
	activity, err := m.runner.agent.cfg.Engine.Activity(ctx, m.runner.containerID)
	if err != nil {
		m.activity = activityHistory{} // what cannot be seen is neither idle nor busy
		return false
	}

	m.activity.add(activity, time.Now())
	return true
}

// watchForIdleness reports whether a task that is not ready has stopped working toward that.
func (m *monitor) watchForIdleness(ctx context.Context, t *cluster.Task, age time.Duration) {
	hasOwnTimeout := t.Readiness != nil && t.Readiness.Timeout > 0
	if hasOwnTimeout || !cluster.IsComposeMode(t.Labels) {
		m.runner.updateStartup(clearIdleness)
		if cluster.IsComposeMode(t.Labels) && !t.HasListener() {
			m.sampleActivity(ctx) // its work may show that it is still initializing
		}
		return
	}

	// This cannot wait for the next sample. A program that has slept, and now opens its ports one by one, would be
	// reported as resting on the first of them.
	h := &m.activity
	if changes := m.runner.socketHistory.changes; changes != h.socketChanges {
		h.socketChanges, h.stirredAt = changes, time.Now()
		m.runner.updateStartup(func(s *cluster.Startup) { s.IsResting, s.IsCalled = false, false })
	}

	if age < sampleInterval || age > cluster.DefaultReadyTimeout || !m.sampleActivity(ctx) {
		return
	}

	// A program that waits for an answer, as to its ALTER TABLE, uses nothing but a connection.
	outbound, err := m.runner.agent.cfg.Host.ReadOutbound(m.info.State.Pid)
	if err != nil {
		outbound = sockets.Outbound{IsOpen: true, AwaitsAnswer: true}
	}
	h.noteOutbound(outbound)

	startPeriod := cmp.Or(m.info.Config.Healthcheck, &container.HealthConfig{}).StartPeriod
	hasIdledFor := func(d time.Duration) bool { return time.Since(h.idleSince) >= d && age >= startPeriod }
	isIdle, wasConnected := hasIdledFor(cluster.IdleTime), time.Since(h.connectedAt) < cluster.IdleTime

	// Nothing follows from the rest of other tasks, so it is not worth a write to the Raft log.
	isJudged := hasListener(t.Sockets) || !m.health.isPassing() || len(t.AwaitedPorts)+len(t.ExpectedPorts()) > 0
	isResting := isJudged && hasIdledFor(cluster.RestTime) && time.Since(h.stirredAt) >= cluster.RestTime
	isCalled := isResting && hasListener(t.Sockets) && m.runner.agent.isCalledAtFormerPort(t)

	// A dependent job may help a resting task, and needs some time for that after a long start period.
	isIdle = isIdle && age >= startPeriod+2*cluster.RestTime

	m.runner.updateStartup(func(s *cluster.Startup) {
		s.IsIdle, s.IsOnlyConnected = isIdle && !wasConnected, isIdle && wasConnected
		s.IsResting, s.IsCalled = isResting, isCalled
	})
}

// noteConnectionAtDeadline reports whether a task that is becoming overdue has an outbound connection.
func (m *monitor) noteConnectionAtDeadline() {
	if f := m.runner.currentDiagnosis().finding; f != nil && f.IsOverdue {
		return
	}

	outbound, err := m.runner.agent.cfg.Host.ReadOutbound(m.info.State.Pid)
	m.runner.updateStartup(func(s *cluster.Startup) { s.IsUnconnected = err == nil && !outbound.IsOpen })
}

// clearIdleness takes back all that watchForIdleness has reported.
func clearIdleness(s *cluster.Startup) {
	s.IsIdle, s.IsOnlyConnected, s.IsResting, s.IsCalled = false, false, false, false
}

// watchSettling reports whether a running task is still busy with its start, if nothing else shows that it is done. A
// listener alone does not: gunicorn opens its port before it loads the application, which may first migrate.
func (m *monitor) watchSettling(ctx context.Context, t *cluster.Task) {
	age := time.Since(m.startedAt)
	isWatched := t.Readiness != nil && t.Readiness.ReportsSettling && m.health.status == container.NoHealthcheck
	wasSettling := m.runner.currentDiagnosis().startup.IsSettling
	hasSettled := age >= lastSettleSample && !wasSettling && m.activity.calmSamples > 0

	// Steady work looks like a start, but an unread request is proof. The managers limit that wait.
	isOutOfTime := age >= cluster.MaxSettleTime && !m.activity.hasUnreadRequest()

	switch {
	case !isWatched, isOutOfTime, hasSettled, age >= firstSettleSample && m.hasAnswered(ctx, t):
		m.runner.updateStartup(func(s *cluster.Startup) { s.IsSettling = false })
	case age < firstSettleSample:
		m.checkAgainIn(firstSettleSample - age)
	case m.sampleActivity(ctx):
		h := &m.activity
		if h.hasUnreadRequest() || m.waitsForPostgres(t) {
			h.busySamples, h.calmSamples = max(h.busySamples, 1), 0
		}

		// On an overloaded host the second sample would come after the monitor period, and just there a start is slow.
		isBehind := !h.hasVerdict() && time.Since(m.startedAt) >= lastSettleSample-sampleInterval
		isSettling := h.busySamples > 0 || isBehind || (wasSettling && h.calmSamples < steadySamples)
		m.runner.updateStartup(func(s *cluster.Startup) { s.IsSettling = isSettling })
	}
}

// waitsForPostgres reports whether a server waits for the end of a statement, as of a migration. Other unanswered
// messages prove nothing: a worker blocks on Redis, MySQL does not confirm the closing of a prepared statement, and a
// replica of PostgreSQL keeps sending its position.
func (m *monitor) waitsForPostgres(t *cluster.Task) bool {
	if !t.HasListener() || t.Serves(postgresPort) {
		return false
	}

	outbound, _ := m.runner.agent.cfg.Host.ReadOutbound(m.info.State.Pid) // a task that has exited waits for nobody
	return slices.ContainsFunc(outbound.Awaited, func(peer netip.AddrPort) bool { return peer.Port() == postgresPort })
}

// hasAnswered reports whether a task that listens has answered a connection, or may have. From then on, its use of the
// CPU may be due to its requests.
func (m *monitor) hasAnswered(ctx context.Context, t *cluster.Task) bool {
	cfg := &m.runner.agent.cfg
	if !t.HasListener() || m.activity.hasAnswered {
		return m.activity.hasAnswered
	}
	if cfg.ListConnections == nil {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	// The count comes first, so that a connection which arrives in between is not taken for one that has ended.
	contacts, countErr := cfg.Engine.Contacts(ctx, m.runner.containerID)
	open, listErr := cfg.ListConnections(m.info.State.Pid)
	if countErr != nil || listErr != nil {
		// If they could be read before, the program is probably crashing, and must not count as settled first.
		m.activity.hasAnswered = !m.runner.currentDiagnosis().startup.IsSettling
		return m.activity.hasAnswered
	}

	// A program that has read a request is running, even if it answers late or never, as to a long poll or a log line.
	unanswered := slices.DeleteFunc(open, func(c sockets.Connection) bool { return !c.IsInbound || c.HasSent })
	if slices.ContainsFunc(unanswered, func(c sockets.Connection) bool { return c.HasReceived && c.Unread > 0 }) {
		m.activity.unreadAt = time.Now()
	}

	m.activity.hasAnswered = contacts.Accepted > uint64(len(unanswered))
	return m.activity.hasAnswered
}
