package service

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/store"
)

// relocationPollInterval is how often a slot with a task that is moving is looked at if nothing happens to it.
const relocationPollInterval = 5 * time.Second

// relocateTask replaces a task that is to move, which package rebalance decided. The new one runs before the old one stops,
// unless the service's update configuration says otherwise: the old one is on another node, and in nobody's way.
func (b *planBuilder) relocateTask(s *slot) {
	cur := s.current
	t := b.newTask(s.slotID)
	t.Attempt = cur.Attempt
	if c := b.svc.Spec.UpdateConfig; c != nil && c.Order == swarm.UpdateOrderStopFirst {
		b.deferStart(t)
		b.replaceTask(s, t, "it moves to another node")
		return
	}

	b.replanAt(b.env.Now.Add(relocationPollInterval))
	b.addGroup(s.String()+" moves to another node, the new task first", store.Create(t), b.claimChange(s, t))
}

// isRelocating says whether a task of the slot runs on until the one that it gives way to does.
func isRelocating(s *slot) bool {
	for _, t := range s.tasks {
		if t != s.current && t.Moving && t.WantsToRun() {
			return true
		}
	}
	return false
}
