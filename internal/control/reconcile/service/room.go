package service

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control/reconcile/placement"
)

// roomPollInterval is how often a rollout is replanned while a new task finds no node. Changes to other services may
// make room, but trigger no plan.
const roomPollInterval = 5 * time.Second

// makeRoom falls back to stop-first in the slots whose stand-in occupies the only room for its own replacement: by a
// host port, a reservation, the limit of replicas per node or a policy's total. It waits instead if another slot is
// about to free some.
func (b *planBuilder) makeRoom(active []*slot) {
	var waiting []*slot
	roomExpected := false
	for _, s := range active {
		switch {
		case isRefused(s.current) && hasOverlap(s) && !b.isOutdated(s.current):
			waiting = append(waiting, s)
		case !s.current.Global && s.current.NodeID != "" && (hasOverlap(s) || b.hasStoppingTask(s)):
			roomExpected = true
		}
	}

	if len(waiting) == 0 {
		return
	}

	b.replanAt(b.env.Now.Add(roomPollInterval))
	if roomExpected {
		return
	}

	isBlockedBy := placement.BlockedBy(b.snap, waiting[0].current, b.env.Now)
	for _, s := range waiting {
		if old := b.findStandIn(s); old != nil && isBlockedBy(s.current, old) {
			b.addGroup(s.String()+" has no room for two tasks", desiredStateChange(old, swarm.TaskStateShutdown))
			b.noteStopFirst("no node has room for a second task")
		}
	}
}
