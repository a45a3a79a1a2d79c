package transition

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// updateCanaries begins, keeps or ends the canaries of a service that a user updates. updateHookWait has run already.
func updateCanaries(snap *store.Snapshot, s, old *cluster.Service, now time.Time) {
	settings, _ := cluster.CanariesOf(&s.Spec) // validated with the spec
	changesTasks := !cluster.SameTasks(&s.Spec, &old.Spec)

	// The last template that has reached all slots stays the one to compare with, and to return to.
	isUnfinished := old.Canary != nil || (settings != nil && changesTasks && isRollingOut(snap, old))
	if isUnfinished && old.PreviousSpec != nil && s.PreviousSpec != nil {
		s.PreviousSpec = old.PreviousSpec
	}

	keepsCanaries := !changesTasks && old.Canary != nil && (!old.AwaitsPromotion() || hasSameCanaries(settings, old))
	switch {
	case keepsCanaries:
		if s.HookWait == nil {
			s.UpdateStatus = old.UpdateStatus
		}
	case settings == nil, !changesTasks && !old.KeepsPrevious():
		s.Canary = nil // there is nothing to try
	case !isUnfinished && !old.KeepsPrevious() && onlyRestarts(&s.Spec, &old.Spec):
		s.Canary = nil // the replicas run this version already
	case s.PreviousSpec == nil, cluster.SameTasks(s.PreviousSpec, &s.Spec), old.Canary == nil && !HasRun(snap, old):
		s.Canary = nil // there is nothing to compare with
	default:
		s.Canary = &cluster.Canary{}
		if s.HookWait == nil && s.Replicas() > 0 {
			Begin(s, now)
		}
	}
}

// onlyRestarts reports whether a spec asks for the same tasks as the old one, but for a restart. A forced update is
// more than that, since it may pull another image.
func onlyRestarts(spec, old *swarm.ServiceSpec) bool {
	unrestarted := *spec
	unrestarted.TaskTemplate.ForceUpdate = old.TaskTemplate.ForceUpdate
	return cluster.SameContainer(&spec.TaskTemplate, &old.TaskTemplate) && cluster.SameTasks(&unrestarted, old)
}

// SetCanaries records the canary phase of a service that awaits promotion, and what the canaries are doing. Without an
// activity, they wait until the service has replicas.
func SetCanaries(s *cluster.Service, canary cluster.Canary, activity string, now time.Time) {
	s.Canary = &canary
	if activity == "" {
		Idle(s)
		return
	}
	Report(s, activity, now)
}

// Promote lets the template of a service that awaits promotion go to all slots: at once, or when its wait for hooks
// ends. how begins with "promoted".
func Promote(s *cluster.Service, how string, now time.Time) {
	s.Canary = new(*s.Canary)
	s.Canary.Promotion = how
	if s.HookWait == nil {
		Report(s, how, now)
	}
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
	if !hasState(s, swarm.UpdateStatePaused) {
		return hasState(s, swarm.UpdateStateUpdating)
	}

	var updated uint64
	for t := range snap.TasksByService(s.ID) {
		if t.WantsToRun() && t.Status.State == swarm.TaskStateRunning && t.MatchesService(s) {
			updated++
		}
	}
	return updated < s.Replicas()
}

// hasSameCanaries reports whether the settings ask for the canaries that the service has. The time may differ.
func hasSameCanaries(settings *cluster.CanarySettings, s *cluster.Service) bool {
	had, _ := cluster.CanariesOf(&s.Spec)
	return settings != nil && had != nil && settings.Tasks == had.Tasks && settings.Share == had.Share
}
