package service

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// OnUpdate begins, keeps or ends the canaries of a service that a user updates. s is the record as it would be stored
// without canaries, after package hold has seen it. It sets Canary, PreviousSpec and UpdateStatus.
func OnUpdate(snap *store.Snapshot, s, old *cluster.Service, now time.Time) {
	settings, _ := cluster.CanariesOf(&s.Spec) // validated with the spec
	changed := !cluster.SameTasks(&s.Spec, &old.Spec)

	// The last template that has reached all slots stays the one to compare with, and to return to.
	isUnfinished := old.Canary != nil || settings != nil && changed && isRollingOut(snap, old)
	if isUnfinished && old.PreviousSpec != nil && s.PreviousSpec != nil {
		s.PreviousSpec = old.PreviousSpec
	}

	switch {
	case !changed && old.Canary != nil && (!old.AwaitsPromotion() || hasSameTrial(settings, old)):
		if s.Held == nil {
			s.UpdateStatus = old.UpdateStatus
		}
	case settings == nil, !changed && !old.KeepsPrevious():
		s.Canary = nil
	case s.PreviousSpec == nil, cluster.SameTasks(s.PreviousSpec, &s.Spec), old.Canary == nil && !HasRun(snap, old):
		s.Canary = nil // there is nothing to compare
	default:
		s.Canary = &cluster.Canary{}
		if s.Held == nil && s.Replicas() > 0 {
			s.UpdateStatus = updatingStatus("", now)
		}
	}
}

// OnRollback is [OnUpdate] for a return to an earlier spec, which has no canaries. A template that was not promoted
// never becomes the PreviousSpec, so no rollback leads to it. A return to the PreviousSpec during a trial only
// removes the canaries, so it keeps the number of replicas.
func OnRollback(s, old *cluster.Service) {
	s.Canary = nil
	if old.AwaitsPromotion() {
		s.PreviousSpec = old.PreviousSpec
	}
	if u := s.UpdateStatus; old.OnTrial() && u != nil && u.State == swarm.UpdateStateRollbackStarted {
		s.Spec.Mode = old.Spec.Mode
	}
}

// OnRotation is [OnUpdate] for a new version of a secret or config, which s has in both its specs. That starts no
// trial, but one that is under way starts again. It resumes no update, except an earlier rotation of the same.
func OnRotation(snap *store.Snapshot, s, old *cluster.Service) {
	if s.OnTrial() {
		s.Canary = &cluster.Canary{}
	}
	if s.KeepsPrevious() {
		return
	}

	s.Canary = nil
	switch {
	case !IsUnfinished(snap, old):
		s.PreviousSpec, s.UpdateStatus = new(old.Spec), nil // the planner starts the update
	case isOnlyRotated(s, old):
		s.PreviousSpec, s.UpdateStatus = old.PreviousSpec, nil // the new value may mend the last
	}
}

// isOnlyRotated reports whether the two specs of old differed by nothing but what a rotation has replaced in s.
func isOnlyRotated(s, old *cluster.Service) bool {
	return s.PreviousSpec != nil && cluster.SameTasks(s.PreviousSpec, &s.Spec) &&
		!cluster.SameTasks(old.PreviousSpec, &old.Spec)
}

// IsUnfinished reports whether the service's update or rollback is held, about to begin, under way or paused.
func IsUnfinished(snap *store.Snapshot, s *cluster.Service) bool {
	switch u := s.UpdateStatus; {
	case s.KeepsPrevious():
		return true
	case s.JobStatus != nil:
		return false
	case u != nil:
		return u.State != swarm.UpdateStateCompleted && u.State != swarm.UpdateStateRollbackCompleted
	}

	for t := range snap.TasksByService(s.ID) {
		if t.WantsToRun() && !t.MatchesService(s) {
			return true
		}
	}
	return false
}

// Promote returns a copy of a service that awaits promotion, in which the template goes to all slots: at once, or when
// its hold ends. how begins with "promoted".
func Promote(s *cluster.Service, how string, now time.Time) *cluster.Service {
	c := cluster.ShallowCopy(s)
	c.Canary = new(*s.Canary)
	c.Canary.Promotion = how
	if s.Held == nil {
		c.UpdateStatus = updatingStatus(how, startOfUpdate(s, now))
	}
	return c
}

// updatingStatus returns the status of an update. The activity may be empty.
func updatingStatus(activity string, startedAt time.Time) *swarm.UpdateStatus {
	message := cluster.UpdateInProgress.Message(activity)
	return &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, Message: message, StartedAt: &startedAt}
}

func startOfUpdate(s *cluster.Service, now time.Time) time.Time {
	if u := s.UpdateStatus; u != nil && u.StartedAt != nil {
		return *u.StartedAt
	}
	return now
}

// HasRun reports whether one of the service's slots has, or has had, a running task.
func HasRun(snap *store.Snapshot, s *cluster.Service) bool {
	for t := range snap.TasksByService(s.ID) {
		if !t.RunningAt.IsZero() && t.DesiredState != swarm.TaskStateRemove {
			return true
		}
	}
	return false
}

// isRollingOut reports whether the service's update is under way, or has paused before all replicas came to run its
// template. An update stays paused after a single crash, also if the service has run well ever since.
func isRollingOut(snap *store.Snapshot, s *cluster.Service) bool {
	u := s.UpdateStatus
	if u == nil || u.State != swarm.UpdateStatePaused {
		return u != nil && u.State == swarm.UpdateStateUpdating
	}

	var updated uint64
	for t := range snap.TasksByService(s.ID) {
		if t.WantsToRun() && t.Status.State == swarm.TaskStateRunning && t.MatchesService(s) {
			updated++
		}
	}
	return updated < s.Replicas()
}

// hasSameTrial reports whether the settings ask for the canaries that the service has. The time may differ.
func hasSameTrial(settings *cluster.CanarySettings, s *cluster.Service) bool {
	had, _ := cluster.CanariesOf(&s.Spec)
	return settings != nil && had != nil && settings.Tasks == had.Tasks && settings.Share == had.Share
}
