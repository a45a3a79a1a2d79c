package service

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/volume/homes"
)

// A replica sleeps as a prepared task: one with the desired state ready, which has its node, addresses, reservations,
// image and container. Waking only lets that task start. Package idle decides when.

// sleeperKeys returns the services that may have been waiting for a task of their stack to stop or start.
func sleeperKeys(snap *store.Snapshot, e store.Event) (keys []reconcile.Key) {
	old, _ := e.Old.(*cluster.Task)
	t, _ := e.New.(*cluster.Task)
	if old == nil || (t != nil && t.Status.State == old.Status.State) {
		return nil
	}

	stack := cmp.Or(t, old).Labels[cluster.LabelStack]
	for svc := range snap.Sleepers() {
		if svc.Sleep != nil && svc.Spec.Labels[cluster.LabelStack] == stack {
			keys = append(keys, reconcile.Key(svc.ID))
		}
	}
	return keys
}

func (b *planBuilder) isAsleep() bool { return b.stored.Sleep.Is(sleep.Asleep) }

// awaitsWake reports whether a rollout must wait until the old tasks have woken, which the change itself brings about.
// Otherwise a mistyped image would leave no task to serve. It does not wait for tasks that cannot wake, since the
// change may be their fix. Package idle limits the time.
func (b *planBuilder) awaitsWake(active []*slot) bool {
	if state := b.stored.Sleep; !state.IsDormant() || state.Shortage != "" {
		return false
	}

	return slices.ContainsFunc(active, func(s *slot) bool {
		t := s.current
		return b.isOutdated(t) && t.WantsToRun() && !t.Ended() && !isRefused(t)
	})
}

// putToSleep replaces the slot's task by one that waits, once the services that depend on it have stopped. That is no
// restart, so it ignores the restart policy. The attempts count from 0 again, as after a stop and a start. Otherwise a
// program that exits once at each wake, because its database is not ready yet, would use them up.
func (b *planBuilder) putToSleep(s *slot) {
	if b.mayWaitForStack() && b.hasRunningDependents() {
		return
	}
	if b.isOutdated(s.current) && !b.isPaused() { // its update is about to wake the stack, and may fail
		return
	}

	// Otherwise a few naps would push each failure out of the slot's history.
	for _, old := range s.tasks {
		if old != s.current && old.Status.State == swarm.TaskStateShutdown && old.Status.Err == "" {
			b.removeTask(old, "it had only been stopped")
		}
	}

	b.replaceTask(s, b.newTask(s.slotID), "its stack falls asleep")
}

// renewSleepingTask replaces a prepared task that would not resume the slot's stopped container, and reports whether it
// has. Version 0.6.0 prepares such tasks.
func (b *planBuilder) renewSleepingTask(s *slot) bool {
	cur := s.current
	isSleeping := b.isAsleep() || b.stored.Sleep.Is(sleep.Waking)
	if !isSleeping || cur.Resumes || cur.Files.Failures > 0 || !cur.MatchesService(b.svc) {
		return false
	}

	var last *cluster.Task
	for _, t := range s.tasks {
		if t.IsKnownToHaveRun() && (last == nil || t.CreatedAt.After(last.CreatedAt)) {
			last = t
		}
	}
	if last == nil || last.Status.State != swarm.TaskStateShutdown || !last.MatchesService(b.svc) {
		return false
	}

	t := b.newTask(s.slotID)
	t.Attempt = cur.Attempt
	b.resumeFrom(t, last)
	b.deferStart(t)
	b.replaceTask(s, t, "its task would wake without what the replica had")
	return true
}

// returnToFiles replaces a sleeping task that has left the node with its replica's files, once that node is back. It
// reports whether it has. Otherwise a node's reboot would lose the files, although nobody had asked for the stack.
func (b *planBuilder) returnToFiles(s *slot) bool {
	cur := s.current
	source, exists := store.Get[*cluster.Task](b.snap, cur.Files.From)
	if !b.isAsleep() || !cur.Resumes || !exists || cur.NodeID == "" || cur.NodeID == source.NodeID {
		return false
	}
	if homes.Follows(b.snap, cur) { // it has moved with its volumes
		return false
	}

	n, exists := b.snap.Node(source.NodeID)
	if !exists || n.Status.State != swarm.NodeStateReady || n.Spec.Availability != swarm.NodeAvailabilityActive {
		return false
	}

	// The scheduler may still refuse the node, so there is only one try for each change of the node. The claim was
	// written with the task. UpdatedAt would not do, since a node that comes back changes only its state.
	if s.claim == nil || max(n.Version.Index, n.StateVersion) <= s.claim.Version.Index {
		return false
	}

	t := b.newTask(s.slotID)
	t.Attempt = cur.Attempt
	b.deferStart(t)
	b.replaceTask(s, t, "the node with its files is back")
	return true
}

// mustNotStart reports whether new tasks of the service have to wait, because it is asleep or wakes after others.
func (b *planBuilder) mustNotStart() bool {
	return b.isAsleep() || (b.stored.Sleep.Is(sleep.Waking) && b.mayWaitForStack() && b.hasWakingDependency())
}

// mayWaitForStack reports whether there is still time to wait for the stack's other services. The limit also ends a
// cycle of dependencies.
func (b *planBuilder) mayWaitForStack() bool {
	deadline := b.stored.Sleep.Since.Add(sleep.MaxWakeTime)
	if !b.env.Now.Before(deadline) {
		return false
	}

	b.replanAt(deadline)
	return true
}

func (b *planBuilder) hasRunningDependents() bool {
	isRunning := func(t *cluster.Task) bool { return t.DesiredState != swarm.TaskStateReady && b.snap.MayBeRunning(t) }
	isNeeded := func(n depends.Need) bool { return n.Service.ID == b.stored.ID }

	stack := b.snap.StackServices(b.stored.Spec.Labels[cluster.LabelStack])
	return slices.ContainsFunc(stack, func(s *cluster.Service) bool {
		return s.Sleep != nil && slices.ContainsFunc(depends.ListNeeds(b.snap, s), isNeeded) &&
			slices.ContainsFunc(slices.Collect(b.snap.TasksByService(s.ID)), isRunning)
	})
}

func (b *planBuilder) hasWakingDependency() bool {
	return slices.ContainsFunc(depends.ListNeeds(b.snap, b.stored), func(n depends.Need) bool {
		return n.Service.Sleep.Is(sleep.Waking) && !depends.Satisfies(b.snap, n.Service, n.Condition, false)
	})
}
