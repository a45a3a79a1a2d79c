package status

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// A node says after five seconds why a task is not ready. Many sound programs take longer than that to open their port
// or pass their health check, so such a finding counts only once the start is late.

// minStartTime is how long any program may take to get ready before its start is late.
const minStartTime = 30 * time.Second

// startKinds lists the findings that a sound program has while it starts. A database, for example, listens on loopback
// while it creates its files.
var startKinds = []cluster.FindingKind{
	cluster.FindingNotListening, cluster.FindingWrongPort, cluster.FindingLoopback, cluster.FindingHealthCheck,
	cluster.FindingRoute,
}

// startClock tells a late start of a service's tasks from a sound one.
type startClock struct {
	now time.Time
	// usual is twice the time of the service's latest successful start, or 0 if no record tells that.
	usual time.Duration
}

func newStartClock(slots []Slot, now time.Time) startClock {
	c, latestAt := startClock{now: now}, time.Time{}
	for _, slot := range slots {
		for _, t := range slot {
			if t.RunningAt.After(latestAt) {
				// The task may have waited for a node for hours.
				latestAt, c.usual = t.RunningAt, 2*min(max(t.RunningAt.Sub(DueAt(t)), 0), cluster.DefaultReadyTimeout/2)
			}
		}
	}
	return c
}

// isOnTime reports whether a task whose container has started at that time may still be getting ready.
func (c startClock) isOnTime(t *cluster.Task, startedAt time.Time) bool {
	spec := cmp.Or(t.Spec.ContainerSpec, &swarm.ContainerSpec{})
	startPeriod := cmp.Or(spec.Healthcheck, &container.HealthConfig{}).StartPeriod
	return c.now.Sub(startedAt) < max(minStartTime, c.usual, startPeriod)
}

// hasEarlyFinding reports whether a starting task has a finding that says nothing yet.
func (c startClock) hasEarlyFinding(t *cluster.Task) bool {
	f := t.Finding
	if f == nil || f.IsOverdue || t.Startup.IsIdle || t.Status.State != swarm.TaskStateStarting {
		return false
	}
	return slices.Contains(startKinds, f.Kind) && c.isOnTime(t, t.Status.Timestamp)
}

// hasYetToListen reports whether a running task may still be about to open its first port. In the compatibility mode
// swarm, a task runs without waiting for that.
func (c startClock) hasYetToListen(t *cluster.Task) bool {
	isSilent := t.Sockets != nil && len(t.Sockets.Listening)+len(t.Sockets.Forwarded) == 0
	return isSilent && !cluster.IsComposeMode(t.Labels) && c.isOnTime(t, t.RunningAt)
}

// ListEarlyFindings returns the findings that [Diagnose] leaves out because their tasks are not late yet. They are for
// somebody who gives up waiting.
func ListEarlyFindings(snap Evidence, s *cluster.Service, now time.Time) []cluster.Finding {
	slots := listSlots(snap, s)
	d := &diagnosis{snap: snap, service: s, starts: newStartClock(slots, now)}
	for _, slot := range slots {
		if d.starts.hasEarlyFinding(slot[0]) {
			d.addForTask(slot[0], *slot[0].Finding)
		}
	}
	return d.findings[:min(len(d.findings), maxFindings)]
}
