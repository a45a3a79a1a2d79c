package transition

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// Phase is how far a service's update has come. The package doc draws the phases.
type Phase string

// The phases of an update.
const (
	// Steady means that no update is under way. An update without hooks to wait for is steady until the service planner
	// begins it.
	Steady Phase = "steady"
	// WaitsForHooks includes the wait for the service's dependencies.
	WaitsForHooks Phase = "waits for hooks"
	// Gated means that the hooks have passed, and the service waits for its turn in its stack's rollout.
	Gated     Phase = "gated"
	Canary    Phase = "canary"
	Replacing Phase = "replacing"
	// Paused follows a failed update or a failed rollback.
	Paused    Phase = "paused"
	GoingBack Phase = "going back"
)

// PhaseOf returns the phase of a service's update.
func PhaseOf(s *cluster.Service) Phase {
	switch {
	case hasState(s, swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused):
		return Paused
	case hasState(s, swarm.UpdateStateRollbackStarted), s.HookWait != nil && s.HookWait.Abandoned:
		return GoingBack
	case s.HookWait != nil && s.HookWait.Gated && s.HookWait.HasPassed():
		return Gated
	case s.HookWait != nil:
		return WaitsForHooks
	case s.AwaitsPromotion():
		return Canary
	case hasState(s, swarm.UpdateStateUpdating):
		return Replacing
	}
	return Steady
}

// IsRollback reports whether the service's latest update is a rollback, ended or not.
func IsRollback(s *cluster.Service) bool {
	return hasState(s,
		swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted)
}

// IsUnfinished reports whether the service's update or rollback is waiting for hooks, about to begin, under way or
// paused.
func IsUnfinished(snap *store.Snapshot, s *cluster.Service) bool {
	switch {
	case s.KeepsPrevious():
		return true
	case s.JobStatus != nil: // it has runs in place of updates
		return false
	case s.UpdateStatus != nil:
		return PhaseOf(s) != Steady
	}

	for t := range snap.TasksByService(s.ID) {
		if t.WantsToRun() && !t.MatchesService(s) {
			return true
		}
	}
	return false
}

// AsIfReleased returns a copy of a service that waits for neither hooks nor canaries, for a forecast of its update.
func AsIfReleased(s *cluster.Service) *cluster.Service {
	released := cluster.ShallowCopy(s)
	released.HookWait, released.Canary = nil, nil
	return released
}

func hasState(s *cluster.Service, states ...swarm.UpdateState) bool {
	return status.HasUpdateState(&s.Service, states...)
}

// newStatus returns the status of an update or a rollback that begins now.
func newStatus(state swarm.UpdateState, message string, now time.Time) *swarm.UpdateStatus {
	return &swarm.UpdateStatus{State: state, Message: message, StartedAt: &now}
}

// nextStatus returns a later status of the service's present update, or the first if it has none.
func nextStatus(s *cluster.Service, state swarm.UpdateState, message string, now time.Time) *swarm.UpdateStatus {
	if u := s.UpdateStatus; u != nil && u.StartedAt != nil {
		now = *u.StartedAt
	}
	return newStatus(state, message, now)
}

// Report says in the service's status what its update is doing. The activity may be empty.
func Report(s *cluster.Service, activity string, now time.Time) {
	s.UpdateStatus = nextStatus(s, swarm.UpdateStateUpdating, cluster.UpdateInProgress.Message(activity), now)
}

// Idle takes the status from a service whose hooks or canaries wait until it has replicas.
func Idle(s *cluster.Service) { s.UpdateStatus = nil }
