package service

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// reconcileReplicatedJob brings a job on. Every completion has a slot, from 0 as in Swarm; a slot whose task failed for good is
// not tried again, so that the job ends with fewer.
func (b *planBuilder) reconcileReplicatedJob(j *swarm.ReplicatedJob) {
	concurrent := uint64(1)
	if j.MaxConcurrent != nil {
		concurrent = *j.MaxConcurrent
	}

	total := concurrent
	if j.TotalCompletions != nil {
		total = *j.TotalCompletions
	}

	inProgress := b.retireEarlierRuns(func(t *cluster.Task) bool { return uint64(t.Slot) >= total })

	active, removing := b.loadSlots()
	taken := map[int]bool{}
	for _, s := range active {
		taken[s.number] = true
		if b.settleIfComplete(s) {
			continue
		}

		if uint64(s.number) >= total { // scaled within a run, as only a job on a schedule can be
			for _, t := range s.tasks {
				b.removeTask(t, "the job has fewer slots")
			}

			continue
		}

		b.reconcileSlot(s, false)
		if s.current.WantsToRun() {
			inProgress++ // also while it waits for its next try
		}
	}

	for n := 0; uint64(n) < total && inProgress < concurrent; n++ {
		if !taken[n] {
			b.fillSlot(b.vacantSlot(slotID{number: n}, removing))
			inProgress++
		}
	}
}

// isIdleJob says whether the service is a job on a schedule between two runs, or before the first: what its specification
// says now is for the next.
func (b *planBuilder) isIdleJob() bool {
	job := b.svc.JobStatus
	if job == nil {
		return false
	}

	last := b.svc.Schedule.Last()
	finished := last != nil && last.Run == job.JobIteration.Index && last.Result != cluster.RunRunning
	return job.LastExecution.IsZero() || finished
}

// reconcileIdleJob begins nothing; what is left of a node that is gone goes.
func (b *planBuilder) reconcileIdleJob() {
	for t := range b.snap.TasksByService(b.svc.ID) {
		if _, exists := store.Get[*cluster.Node](b.snap, t.NodeID); t.Global && !exists {
			b.removeTask(t, "its node is gone")
		}
	}
}

// isFromEarlierRun says whether the task is of an older run of the job.
func (b *planBuilder) isFromEarlierRun(t *cluster.Task) bool {
	job := b.svc.JobStatus
	return job != nil && (t.JobIteration == nil || t.JobIteration.Index != job.JobIteration.Index)
}

// retireEarlierRuns stops the tasks of older runs of a job, and removes those of which the job has no slot any more; useless, which
// may be nil, says which these are. It returns how many may still run, and notes their slots.
func (b *planBuilder) retireEarlierRuns(isSurplus func(*cluster.Task) bool) (inProgress uint64) {
	if b.svc.JobStatus == nil {
		return 0
	}

	b.retiring = map[slotID]time.Time{}

	for t := range b.snap.TasksByService(b.svc.ID) {
		if !b.isFromEarlierRun(t) {
			continue
		}

		deadline := t.UpdatedAt.Add(stopTimeout) // since its desired state changed
		mayRun := b.mayBeRunning(t) && b.env.Now.Before(deadline)
		if t.WantsToRun() && !t.Ended() { // if this change conflicts, it goes on
			deadline = b.env.Now.Add(stopTimeout)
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

// settleIfComplete says whether the slot of a job is done: one of its tasks is complete, perhaps one on a node that was thought
// to be lost. No other of them runs on, and the slot is that task's.
func (b *planBuilder) settleIfComplete(s *slot) bool {
	if b.svc.JobStatus == nil {
		return false
	}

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
