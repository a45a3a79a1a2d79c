package agent

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// The pause after a probe outside the health check's schedule doubles each time, within these bounds.
const (
	minProbeBackoff = 2 * time.Second
	maxProbeBackoff = time.Minute
)

// Until a new task's check passes, the pause between its probes doubles within these bounds.
const (
	minEarlyProbePause = time.Second
	maxEarlyProbePause = 5 * time.Second
)

// maxInitPause is how long a program may rest during its initialization. One that rests longer probably never listens,
// like a worker from a web server's image, and must get to pass its check before it fails as idle.
const maxInitPause = cluster.IdleTime * 3 / 4

// healthState is what a [monitor] knows about its container's health check.
type healthState struct {
	status    container.HealthStatus
	changedAt time.Time
	statuses  chan container.HealthStatus // nil without a health check
	isNoted   bool                        // the task's status says that the container is unhealthy

	latest *container.HealthcheckResult // of any probe; nil before the first
	hasLog bool                         // a scheduled probe has ended

	// These fields concern extra probes, which do not count toward the check's retries.
	probe        chan *container.HealthcheckResult // nil unless one is running
	probeBackoff time.Duration
	nextProbeAt  time.Time
	listeners    int // how many sockets the container listened on at the last early probe

	recheck   uint32 // the highest [cluster.Task.Recheck] seen
	recheckAt time.Time
}

func (h *healthState) setStatus(status container.HealthStatus) {
	h.status = status
	h.changedAt = time.Now()
}

// isPassing reports whether the container is healthy, or has no health check.
func (h *healthState) isPassing() bool {
	return h.status == container.Healthy || h.status == container.NoHealthcheck
}

func (h *healthState) isHealthy() bool { return h.status == container.Healthy }

// noteResult keeps a probe's result, unless a later one is known.
func (h *healthState) noteResult(result *container.HealthcheckResult) {
	if h.latest == nil || !result.Start.Before(h.latest.Start) {
		h.latest = result
	}
}

// finishProbe takes the result of an extra probe, which is nil if the engine could not run it.
func (h *healthState) finishProbe(result *container.HealthcheckResult) {
	h.probe = nil
	if result != nil {
		h.noteResult(result)
	}
}

func (h *healthState) hasProbedSinceRecheck() bool {
	return h.latest != nil && !h.latest.Start.Before(h.recheckAt)
}

// finding describes the latest probe if it has failed, and is otherwise nil.
func (h *healthState) finding() *cluster.Finding {
	if h.latest == nil || h.latest.ExitCode == 0 {
		return nil
	}

	// Programs print their error last. A progress meter, such as curl's, ends its lines with a carriage return.
	output := strings.TrimSpace(h.latest.Output)
	output = cluster.AlertText(output[strings.LastIndexAny(output, "\r\n")+1:])
	if output == "" {
		output = fmt.Sprintf("exit code %d, with no output", h.latest.ExitCode)
	}

	return &cluster.Finding{Kind: cluster.FindingHealthCheck, Message: "fails its health check: " + output}
}

// lateHealthFinding describes a task whose deadline has come before its health check's next verdict.
func lateHealthFinding(timeout time.Duration) *cluster.Finding {
	return &cluster.Finding{Kind: cluster.FindingHealthCheck, Message: fmt.Sprintf(
		"has not passed its health check within %s: the check hangs or runs too rarely; fix it, or raise %s",
		timeout, cluster.LabelReadyTimeout)}
}

// followHealth sets the container's health status, and starts a goroutine that delivers its changes.
func (m *monitor) followHealth(ctx context.Context) {
	if m.info.State.Health == nil {
		m.health.setStatus(container.NoHealthcheck)
		return
	}

	statuses := make(chan container.HealthStatus)
	known := m.info.State.Health.Status
	m.health.statuses = statuses
	m.health.setStatus(known)

	r := m.runner
	deliverChanges := func() error {
		for {
			status, err := r.agent.cfg.Engine.WaitHealth(ctx, r.containerID, known)
			if err != nil || status == container.NoHealthcheck {
				return err
			}

			select {
			case statuses <- status:
				known = status
			case <-ctx.Done():
				return nil
			}
		}
	}
	m.helpers.Go(func() { r.retryUntilDone(ctx, "watch the health of", deliverChanges) })
}

// readHealthLog takes the result of the latest scheduled probe from the engine. After an error, the earlier one stays.
func (m *monitor) readHealthLog(ctx context.Context) {
	if m.health.status == container.NoHealthcheck {
		return
	}

	info, err := m.runner.inspectContainer(ctx)
	if err != nil || !info.State.Running || info.State.Health == nil {
		return
	}

	if log := info.State.Health.Log; len(log) > 0 {
		m.health.hasLog = true
		m.health.noteResult(log[len(log)-1])
	}
}

// startProbe starts an extra probe that does not count, unless one is running or the last one is too recent.
func (m *monitor) startProbe(ctx context.Context) {
	h := &m.health
	if h.probe != nil || time.Now().Before(h.nextProbeAt) {
		return
	}

	h.probeBackoff = min(max(2*h.probeBackoff, minProbeBackoff), maxProbeBackoff)
	m.launchProbe(ctx, false)
}

// probeEarly probes a starting task more often than its health check's interval says, and counts a pass. Otherwise a
// service that is back after a second would be down for a whole interval.
func (m *monitor) probeEarly(ctx context.Context, t *cluster.Task, age time.Duration) {
	h := &m.health
	isAwaited := !h.isPassing() && age < cluster.ReadyTimeout(t.Labels)
	isWanted := cluster.IsComposeMode(t.Labels) || maySleep(t) // the request that wakes it waits
	if !isAwaited || h.probe != nil || !isWanted {
		return
	}

	// A program that has just opened a port is likely to pass now, or very soon.
	countsPass := !m.mayBeInitializing(t, age)
	if countsPass && t.Sockets != nil && len(t.Sockets.Listening) > h.listeners {
		h.listeners = len(t.Sockets.Listening)
		h.probeBackoff, h.nextProbeAt = 0, time.Time{}
	} else if age < minEarlyProbePause {
		m.checkAgainIn(minEarlyProbePause - age)
		return
	}

	if wait := time.Until(h.nextProbeAt); wait > 0 {
		m.checkAgainIn(wait)
		return
	}

	h.probeBackoff = min(max(2*h.probeBackoff, minEarlyProbePause), maxEarlyProbePause)
	m.launchProbe(ctx, countsPass)
}

// mayBeInitializing reports whether a task has yet to open a port although its image exposes one. On an empty volume, a
// database's entry point first runs a temporary server on a Unix socket or on loopback, which passes the usual checks.
func (m *monitor) mayBeInitializing(t *cluster.Task, age time.Duration) bool {
	if t.Sockets == nil || t.HasListener() || len(listExposedPorts(m.info.Config)) == 0 {
		return false
	}

	// A task that resumes after a sleep has its data, and a request waits for it.
	pause := min(age, time.Since(m.activity.workedAt))
	return !t.Resumes && pause < maxInitPause && age < readyTimeout(t)/2
}

func (m *monitor) launchProbe(ctx context.Context, countsPass bool) {
	h, r := &m.health, m.runner
	h.nextProbeAt = time.Now().Add(h.probeBackoff)

	done := make(chan *container.HealthcheckResult, 1)
	h.probe = done
	m.helpers.Go(func() {
		// The check's own timeout bounds the call.
		result, err := r.agent.cfg.Engine.ProbeHealth(ctx, r.containerID, countsPass)
		if err != nil {
			r.log.Debug("cannot run the health check", "container", r.containerID, "error", err)
		}

		done <- result
	})
}

// explainHealth finds out early why a starting task's health check fails, and notes in the task's status when the
// check has used up its retries.
func (m *monitor) explainHealth(ctx context.Context, age time.Duration) {
	h, r := &m.health, m.runner

	// By default the first scheduled probe comes after 30 s, which is a long wait for "curl: not found".
	awaitsFirstProbe := h.status == container.Starting && !h.hasLog
	hasPassed := h.latest != nil && h.latest.ExitCode == 0
	if awaitsFirstProbe && !hasPassed && age >= findingDelay {
		m.startProbe(ctx)
	}

	isUnhealthy := h.status == container.Unhealthy
	if isUnhealthy == h.isNoted {
		return
	}

	note := ""
	if isUnhealthy {
		note = "its health check has not passed yet"
	}

	h.isNoted = isUnhealthy
	r.report(swarm.TaskStateStarting, r.message(), note, nil)
}

// answerRecheck probes the container while [cluster.Task.Recheck] is unanswered, and answers it once a probe that began
// after the request has passed.
func (m *monitor) answerRecheck(ctx context.Context, t *cluster.Task) {
	h, r := &m.health, m.runner
	if t.Recheck <= r.currentDiagnosis().rechecked {
		return
	}

	if t.Recheck > h.recheck {
		h.recheck, h.recheckAt = t.Recheck, time.Now()
		h.probeBackoff, h.nextProbeAt = 0, time.Time{}
	}

	hasPassed := h.hasProbedSinceRecheck() && h.latest.ExitCode == 0
	if hasPassed || h.status == container.NoHealthcheck {
		if m.checkRoutes(ctx, t) == nil {
			r.reportRechecked(t.Recheck)
		}
		return
	}

	m.startProbe(ctx)
	m.checkAgainIn(pollInterval)
}
