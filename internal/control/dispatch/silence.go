package dispatch

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// censusLifetime is how long a count of the silent nodes is reused. The planner asks for every overdue node.
const censusLifetime = 100 * time.Millisecond

// census is the result of the last count.
type census struct {
	takenAt    time.Time
	mostSilent bool
}

// mostAreSilentLocked reports whether a crowd of ready nodes, and more than two thirds of them, have missed a
// heartbeat. That is how the swarm looks to a leader that is too busy to read its connections, which leaves no other
// sign. The caller must hold l.mu.
func (l *livenessTracker) mostAreSilentLocked(snap *store.Snapshot) bool {
	now := time.Now()
	if now.Sub(l.census.takenAt) < censusLifetime {
		return l.census.mostSilent
	}

	punctual := now.Add(-punctualSilence(heartbeatPeriod(snap)))
	ready, silent := 0, 0
	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State != swarm.NodeStateReady {
			continue
		}

		ready++
		if contact := l.nodes[n.ID]; contact == nil || contact.at.Before(punctual) {
			silent++
		}
	}

	l.census = census{takenAt: now, mostSilent: silent >= crowdSize && 3*silent > 2*ready}
	return l.census.mostSilent
}

// punctualSilence returns the longest silence of a node that has missed no heartbeat. A follower reports only a node's
// last heartbeat, so with a short period the leader never learns of some.
func punctualSilence(period time.Duration) time.Duration {
	return period + max(period/2, livenessReportInterval)
}
