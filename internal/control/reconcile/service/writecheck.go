package service

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/volume/homes"
)

// stopForWriteCheck replaces each task that may run the service's template by a task that waits. The waiting task
// starts if the service keeps that template, and is replaced like any outdated task if the service goes back.
func (b *planBuilder) stopForWriteCheck() {
	active, _ := b.loadSlots()
	for _, s := range active {
		cur := s.current
		mayRun := cur.DesiredState == swarm.TaskStateRunning && cur.MatchesService(b.svc)
		holdsUpRestore := cur.WantsToRun() && homes.StopsForMove(b.snap, cur)
		if cur.Ended() || (!mayRun && !holdsUpRestore) {
			continue
		}

		t := b.newTask(s.slotID)
		t.Attempt = cur.Attempt
		b.deferStart(t)
		b.replaceTask(s, t, "its volumes are checked before a rollback")
	}
}
