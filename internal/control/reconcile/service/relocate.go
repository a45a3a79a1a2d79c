package service

import (
	"time"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// relocationPollInterval is how often a slot is replanned while its task is being relocated.
const relocationPollInterval = 5 * time.Second

// relocateTask replaces a task that package rebalance has marked as Moving. The new one starts first, unless the
// update config or the task's mounts speak against that.
func (b *planBuilder) relocateTask(s *slot) {
	cur := s.current
	t := b.newTask(s.slotID)
	t.Attempt = cur.Attempt

	if homes.RelocationStopsFirst(b.snap, b.svc, cur) {
		b.deferStart(t)
		b.replaceTask(s, t, "it moves to another node")
		return
	}

	b.deferToWriters(s, t)
	b.replanAt(b.env.Now.Add(relocationPollInterval))
	b.addGroup(s.String()+" moves to another node (start-first)", store.Create(t), b.claimChange(s, t))
}

// isRelocating reports whether a relocated task is still waiting for its replacement to run.
func isRelocating(s *slot) bool {
	for _, t := range s.tasks {
		if t != s.current && t.Moving && t.WantsToRun() {
			return true
		}
	}
	return false
}
