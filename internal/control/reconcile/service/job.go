package service

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// reconcileReplicatedJob starts tasks, up to MaxConcurrent at a time, until the job has TotalCompletions slots. Slots
// are numbered from 0, as in Swarm. A slot that exhausts its restart policy is not replaced, so the job then finishes
// with fewer completions.
func (b *planBuilder) reconcileReplicatedJob(j *swarm.ReplicatedJob) {
	concurrent, total := cluster.JobCounts(j)
	isSurplus := func(t *cluster.Task) bool { return uint64(t.Slot) >= total }
	inProgress := b.retireEarlierRuns(isSurplus)

	active, removing := b.loadSlots()
	taken := map[int]bool{}
	for _, s := range active {
		taken[s.number] = true
		if b.finishSlotIfComplete(s) {
			continue
		}

		if uint64(s.number) >= total { // scaled down during a run, which only scheduled jobs allow
			for _, t := range s.tasks {
				b.removeTask(t, "the job has fewer slots")
			}

			continue
		}

		b.reconcileSlot(s, false)
		if s.current.WantsToRun() {
			inProgress++ // includes a task that is waiting out its restart delay
		}
	}

	missing := b.allowedNewSlots(concurrent - min(inProgress, concurrent))
	for n := 0; uint64(n) < total && missing > 0; n++ {
		if !taken[n] {
			b.fillSlot(b.vacantSlot(slotID{number: n}, removing))
			missing--
		}
	}
}

// isIdleJob reports whether the service is a scheduled job that is waiting for its first or next run. Changes to its
// spec take effect only with that run.
func (b *planBuilder) isIdleJob() bool {
	job := b.svc.JobStatus
	if job == nil {
		return false
	}

	last := b.svc.Schedule.LastRun()
	finished := last != nil && last.Run == job.JobIteration.Index && last.Result != cluster.RunRunning
	return job.LastExecution.IsZero() || finished
}

// reconcileIdleJob removes the tasks of a global job whose nodes were deleted. It starts nothing.
func (b *planBuilder) reconcileIdleJob() {
	for t := range b.snap.TasksByService(b.svc.ID) {
		if _, exists := store.Get[*cluster.Node](b.snap, t.NodeID); t.Global && !exists {
			b.removeTask(t, "its node is gone")
		}
	}
}

// isFromEarlierRun reports whether the task belongs to an earlier run of the job.
func (b *planBuilder) isFromEarlierRun(t *cluster.Task) bool {
	job := b.svc.JobStatus
	return job != nil && (t.JobIteration == nil || t.JobIteration.Index != job.JobIteration.Index)
}

// retireEarlierRuns shuts down the tasks of a job's earlier runs. Tasks for which the optional isSurplus returns true
// are removed instead. It returns how many may still be running, and records their slots in b.retiring. It does
// nothing if the service is not a job.
func (b *planBuilder) retireEarlierRuns(isSurplus func(*cluster.Task) bool) (inProgress uint64) {
	if b.svc.JobStatus == nil {
		return 0
	}

	b.retiring = map[slotID]time.Time{}

	for t := range b.snap.TasksByService(b.svc.ID) {
		if !b.isFromEarlierRun(t) {
			continue
		}

		deadline := stopDeadline(t, t.UpdatedAt) // UpdatedAt is when its desired state changed
		mayRun := b.snap.MayBeRunning(t) && b.env.Now.Before(deadline)
		if t.WantsToRun() && !t.Ended() { // it keeps running until the change below commits
			deadline = stopDeadline(t, b.env.Now)
			mayRun = true
		}

		switch {
		case isSurplus != nil && isSurplus(t):
			b.removeTask(t, "the job has fewer slots")
		case t.WantsToRun():
			b.addGroup("an older run of the job", desiredStateChange(t, swarm.TaskStateShutdown))
		}

		if mayRun {
			inProgress++
			b.retiring[slotIDOf(t)] = deadline
			b.replanAt(deadline)
		}
	}

	return inProgress
}

// finishSlotIfComplete reports whether any task in a job's slot has completed, even one on a node that was presumed
// down. If so, it gives that task the slot's claim and shuts down the others.
func (b *planBuilder) finishSlotIfComplete(s *slot) bool {
	if b.svc.JobStatus == nil {
		return false
	}

	// Find a completed task, preferring the current one.
	done := s.current
	for _, t := range s.tasks {
		if done.Status.State != swarm.TaskStateComplete {
			done = t
		}
	}

	if done.Status.State != swarm.TaskStateComplete {
		return false
	}

	var changes []store.Change
	if done != s.current {
		changes = append(changes, b.claimChange(s, done))
	}

	for _, t := range s.tasks {
		if t != done && t.WantsToRun() {
			changes = append(changes, desiredStateChange(t, swarm.TaskStateShutdown))
		}
	}

	if len(changes) > 0 {
		b.addGroup(s.String()+" is complete", changes...)
	}

	return true
}
