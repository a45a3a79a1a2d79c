package transition

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// GoBack returns a service to its PreviousSpec, which must exist, after a [FailedUpdate] or a [FailedHookOrCanary]. It
// reports false, and changes nothing, if the service has to keep its new program.
func GoBack(snap *store.Snapshot, s *cluster.Service, cause Cause, why cluster.UpdateMessage, now time.Time) bool {
	// After a failed hook or failed canaries, the replicas have never had the new program.
	if cause == FailedUpdate && waitsForVerdict(snap, s) {
		return false
	}
	if cause == FailedHookOrCanary && keepsUnstartedSpec(snap, s) {
		return false
	}

	revert := Revert{Cause: cause, To: s.PreviousSpec}
	failed, hasCheckedImage := s.Spec, s.HasCheckedImage()
	back, _ := revert.Spec(s)
	if s.InCanaryPhase() || cluster.IsStopped(&failed) {
		back.Mode = failed.Mode // only the canaries go, and no other task stops or starts
	}

	// The failed spec must not become the target of a later rollback.
	s.Spec, s.PreviousSpec, s.HookWait, s.Canary = *back, nil, nil, nil
	why.Reason = cluster.UpdateRolledBack
	s.UpdateStatus = newStatus(swarm.UpdateStateRollbackStarted, why.String(), now)

	if hasCheckedImage {
		s.NoteRollback(&failed)
	}
	return true
}

// Withdraw is [GoBack] for a [Withdrawal] of the change c. The service waits until a running hook has ended. A new
// service that is still waiting for its first hooks has no spec to return to, and pauses.
func Withdraw(s *cluster.Service, c *cluster.ServiceChange, now time.Time) {
	if s.PreviousSpec == nil {
		SetGate(s, false)
		s.HookWait.Failed = true
		s.UpdateStatus = newStatus(swarm.UpdateStatePaused, cluster.UpdatePaused.Message("its revision did not go live"), now)
		return
	}

	revert := Revert{Cause: Withdrawal, To: s.PreviousSpec, Change: c}
	if s.StartsAfterHooks() && c.Before != nil && cluster.IsStopped(c.Before) {
		revert.To = c.Before // it has the settings that were stored since the stop
	}

	back, _ := revert.Spec(s)
	if !s.StartsAfterHooks() { // or the replicas that were meant for the new template would start the old one
		back.Mode = s.Spec.Mode
	}
	s.Spec, s.HookWait, s.Canary = *back, &cluster.HookWait{}, nil
	reportWaiting(s, now)
}

// StopFirstHooks is a [ServiceRollback] of a service that has waited for its hooks since its creation. It has no spec
// to return to, so the hooks planner stops its hook and pauses it.
func StopFirstHooks(s *cluster.Service, now time.Time) {
	s.HookWait, s.UpdateStatus = &cluster.HookWait{Abandoned: true}, requestedRollback(now)
}

func requestedRollback(now time.Time) *swarm.UpdateStatus {
	return newStatus(swarm.UpdateStateRollbackStarted, string(cluster.RollbackRequested), now)
}

// returnByRequest is the part of [Update] for a return to an earlier spec.
func returnByRequest(s, old *cluster.Service, r Request) {
	// A template that has not reached the replicas never becomes the PreviousSpec, so no rollback leads to it.
	if old.KeepsPrevious() {
		s.PreviousSpec = old.PreviousSpec
	}
	if old.HookWait != nil {
		s.HookWait = &cluster.HookWait{Abandoned: true} // the hooks planner stops its hook
	}
	s.Canary = nil

	switch r.Back {
	case ServiceRollback:
		if old.InCanaryPhase() {
			s.Spec.Mode = old.Spec.Mode // only the canaries go, and no other task stops
		}
	case FailedRevision:
		undoRevision(s, old, r)
	}
}

// undoRevision makes the undo of a rollout look like the service's own failure action.
func undoRevision(s, old *cluster.Service, r Request) {
	if returnsToUnstartedSpec(s, old) { // its hooks are still due at the next start
		s.HookWait = &cluster.HookWait{}
		Idle(s)
		return
	}

	// The service's own failure action or a withdrawal has come first, and the undo only completes its other settings.
	hasReturned := cluster.SameTemplate(&s.Spec, &old.Spec)
	if hasReturned && (old.HookWait != nil || IsRollback(old) || status.UpdateFailed(&old.Service)) {
		s.PreviousSpec, s.UpdateStatus, s.HookWait = old.PreviousSpec, old.UpdateStatus, old.HookWait
		return
	}
	if s.HookWait != nil {
		return // the replicas still have the earlier template
	}

	s.PreviousSpec = nil // no rollback may lead to the failed spec
	if s.JobStatus == nil {
		message := cluster.UpdateRolledBack.Message(r.Culprit + " has failed")
		s.UpdateStatus = newStatus(swarm.UpdateStateRollbackStarted, message, r.Now)
	}
}
