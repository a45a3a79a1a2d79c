package transition

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// Request describes an update of a service's spec that has passed its checks.
type Request struct {
	// Back is why the service returns to an earlier spec, or [Forward]. A return runs no hook and no canary.
	Back Cause
	// Culprit names what has failed, for the cause [FailedRevision].
	Culprit string
	// Continues marks a later move of a rollout's change. To Docker's clients, all its moves are one update.
	Continues bool
	// IsOperation marks a stop, a start, a restart or the console's scaling, which does not replace the target of
	// `service rollback`.
	IsOperation bool
	// ChangesSpec and ChangesEndpoint say what differs from the old spec once Docker's defaults are filled in.
	ChangesSpec, ChangesEndpoint bool
	Now                          time.Time
}

// Create gives a new service its update state. Of the request, only Back and Now count.
func Create(snap *store.Snapshot, s *cluster.Service, r Request) {
	s.HookWait, s.UpdateStatus = nil, nil // an earlier attempt at the transaction may have set them
	if !r.Back.GoesBack() {
		updateHookWait(snap, s, nil, r.Now)
	}
}

// Update gives s, a copy of old with another spec, its update state.
func Update(snap *store.Snapshot, s, old *cluster.Service, r Request) {
	s.UpdateStatus, s.WasOnlyOperated = firstStatus(old, r), false

	// An update that changes nothing, such as one that resumes a paused update, keeps the rollback target.
	if r.ChangesSpec || r.Back == ServiceRollback || old.PreviousSpec == nil {
		s.PreviousSpec = new(old.Spec)
	}

	if r.Back.GoesBack() {
		returnByRequest(s, old, r)
	} else {
		updateHookWait(snap, s, old, r.Now)
		updateCanaries(snap, s, old, r.Now)
		retirePrevious(s, old)
	}
	noteStop(snap, s, old, r)

	// While hooks or canaries run, the PreviousSpec is what the replicas run, and is kept by the rules of those.
	if r.IsOperation && !old.KeepsPrevious() && !s.KeepsPrevious() {
		keepRollbackTarget(snap, s, old)
	}

	if r.Continues {
		s.PreviousSpec = old.PreviousSpec
		if old.PreviousSpec == nil || status.IsUpdating(&old.Service) {
			s.UpdateStatus = old.UpdateStatus
		}
	}
}

// keepRollbackTarget gives a service that is only stopped, started, restarted or scaled the PreviousSpec that it had.
func keepRollbackTarget(snap *store.Snapshot, s, old *cluster.Service) {
	s.PreviousSpec = old.PreviousSpec
	s.WasOnlyOperated = old.WasOnlyOperated || old.PreviousSpec == nil || IsRollback(old) || !IsUnfinished(snap, old) ||
		PhaseOf(old) == Paused

	// A rollback must not undo a stop, a start or a scaling that came after the change which it takes back.
	if s.PreviousSpec != nil && s.Replicas() != old.Replicas() {
		s.PreviousSpec = new(*s.PreviousSpec)
		s.PreviousSpec.Mode = s.Spec.Mode
	}
}

// firstStatus returns the status with which an update is stored. It is usually nil, and the service planner begins the
// update if tasks are outdated.
func firstStatus(old *cluster.Service, r Request) *swarm.UpdateStatus {
	switch {
	case old.JobStatus != nil: // it has runs in place of updates
		return nil
	case r.Back == ServiceRollback:
		return requestedRollback(r.Now)
	case r.ChangesEndpoint:
		// That may outdate no task, but in Docker it does, so scripts wait for the status "completed". The planner
		// sets that as soon as it finds nothing to replace.
		return newStatus(swarm.UpdateStateUpdating, string(cluster.UpdateInProgress), r.Now)
	}
	return nil
}

// Rotate is [Update] for a new version of a secret or config, which s has in both its specs. That starts no canaries,
// but those that run start again. It resumes no update, except an earlier rotation of the same.
func Rotate(snap *store.Snapshot, s, old *cluster.Service) {
	if s.InCanaryPhase() {
		s.Canary = &cluster.Canary{}
	}
	if s.KeepsPrevious() {
		return
	}

	s.Canary = nil
	switch {
	case !IsUnfinished(snap, old):
		s.PreviousSpec, s.UpdateStatus = new(old.Spec), nil // the planner begins the update
		s.WasOnlyOperated = false
	case isOnlyRotated(s, old):
		s.PreviousSpec, s.UpdateStatus = old.PreviousSpec, nil // the new value may fix the last
	}
}

// isOnlyRotated reports whether the two specs of old differed by nothing but what a rotation has replaced in s.
func isOnlyRotated(s, old *cluster.Service) bool {
	return s.PreviousSpec != nil && cluster.SameTasks(s.PreviousSpec, &s.Spec) &&
		!cluster.SameTasks(old.PreviousSpec, &old.Spec)
}
