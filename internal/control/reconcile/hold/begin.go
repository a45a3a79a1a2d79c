package hold

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// OnUpdate begins, restarts or keeps the hold of a service that a user creates or updates. s is the record as it
// would be stored without holds, and old is nil for a creation. It sets Held, PreviousSpec and UpdateStatus.
func OnUpdate(snap *store.Snapshot, s, old *cluster.Service, now time.Time) {
	if old == nil || old.Held == nil {
		if !needsHold(snap, s, old) {
			return
		}

		beginHold(s, old, now)
		if isUnstarted(snap, old) {
			s.PreviousSpec = nil // or its waiting tasks would start with the earlier template
		}
		return
	}

	s.PreviousSpec = old.PreviousSpec
	changed := !cluster.SameTemplate(&s.Spec, &old.Spec)
	retried := old.Held.Failed && !isOnlyScaled(s, old)
	if changed || retried {
		beginHold(s, old, now)
		return
	}

	s.UpdateStatus = old.UpdateStatus
	if !s.Held.Failed && !s.Held.Abandoned {
		s.UpdateStatus = waitingStatus(s, now)
	}
	if startsRun(s, old) {
		s.Held = new(*s.Held)
		s.Held.Run = s.JobStatus.JobIteration.Index
	}
}

// OnRollback is [OnUpdate] for a return to an earlier spec, which runs no step. The planner ends a hold that the
// service is in. The template that was held never becomes the PreviousSpec, so no rollback leads to it.
func OnRollback(s, old *cluster.Service) {
	if old == nil || old.Held == nil {
		return
	}

	s.PreviousSpec = old.PreviousSpec
	s.Held = &cluster.Hold{Abandoned: true}
}

// OnRemoval returns the changes that keep a stack's services from going on without the steps of one that is removed.
func OnRemoval(snap *store.Snapshot, s *cluster.Service, now time.Time) []store.Change {
	changes := hold{snap, reconcile.Env{Now: now}, s}.failDependents("removed")
	return slices.DeleteFunc(changes, func(c store.Change) bool {
		_, stack := cluster.SubjectOf(c.Value)
		return stack == "" || stack != s.Spec.Labels[cluster.LabelStack]
	})
}

// Withdraw returns a service to its spec in force, and lets a step that runs come to its end. One that has been held
// since its creation stays paused.
func Withdraw(s *cluster.Service, now time.Time) {
	if s.PreviousSpec == nil {
		s.Held.Failed, s.Held.Gated = true, false
		s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, StartedAt: &now}
		s.UpdateStatus.Message = cluster.UpdatePaused.Message("its revision did not go live")
		return
	}

	returned := s.RolledBack("", now)
	returned.Spec.Mode = s.Spec.Mode
	s.Spec, s.Held, s.Canary = returned.Spec, &cluster.Hold{}, nil
	s.UpdateStatus = waitingStatus(s, now)
}

// needsHold reports whether a service that is not held has to be.
func needsHold(snap *store.Snapshot, s, old *cluster.Service) bool {
	switch {
	case old != nil && cluster.SameTemplate(&s.Spec, &old.Spec):
		return false
	case old != nil && isRestart(s, old):
		return false // its hooks have run for this template
	case len(stepsOf(s)) > 0:
		return true
	case !isUnstarted(snap, old):
		return len(FindWait(snap, s).For) > 0
	}

	// The first tasks of a new service wait for its dependencies in any case. But if one of those is held and
	// then rolled back, its old tasks would meet the condition, and this service would start without their steps.
	return slices.ContainsFunc(s.Dependencies(), func(d cluster.Dependency) bool {
		target, ok := snap.ResolveDependency(s, d)
		return ok && holdsDependents(target)
	})
}

// isRestart reports whether the only change to the template is a [cluster.RequestRestart].
func isRestart(s, old *cluster.Service) bool {
	restarted := old.Spec
	cluster.RequestRestart(&restarted.TaskTemplate)
	return cluster.SameTemplate(&s.Spec, &restarted)
}

// isUnstarted reports whether the service is nil, or its first tasks still wait for its dependencies.
func isUnstarted(snap *store.Snapshot, s *cluster.Service) bool {
	if s == nil {
		return true
	}

	for t := range snap.TasksByService(s.ID) {
		if t.Status.ContainerStatus != nil || t.OccupiesNode() {
			return false
		}
	}
	return len(s.UnmetDependencies()) > 0
}

func beginHold(s, old *cluster.Service, now time.Time) {
	s.Held = &cluster.Hold{Gated: old != nil && old.Held != nil && old.Held.Gated}
	if old != nil && (startsRun(s, old) || old.RunWaits()) {
		s.Held.Run = s.JobStatus.JobIteration.Index
	}

	s.UpdateStatus = nil // or waitingStatus would keep the start of the earlier update
	s.UpdateStatus = waitingStatus(s, now)
}

// waitingStatus returns the status of a held service of which nothing has failed. An idle one has none.
func waitingStatus(s *cluster.Service, now time.Time) *swarm.UpdateStatus {
	switch {
	case isIdle(s):
		return nil
	case hasState(s, swarm.UpdateStateUpdating):
		return s.UpdateStatus
	}

	return &swarm.UpdateStatus{State: swarm.UpdateStateUpdating, Message: string(cluster.UpdateInProgress), StartedAt: &now}
}

func startsRun(s, old *cluster.Service) bool {
	return s.JobStatus != nil && s.JobStatus.JobIteration != old.JobStatus.JobIteration
}

// isOnlyScaled reports whether the update changes the number of replicas, and no label. Who scales a service in
// trouble does not ask for its migration to run again.
func isOnlyScaled(s, old *cluster.Service) bool {
	return !reflect.DeepEqual(s.Spec.Mode, old.Spec.Mode) && maps.Equal(s.Spec.Labels, old.Spec.Labels)
}

func stepsOf(s *cluster.Service) []cluster.Hook {
	return cluster.HooksOf(&s.Spec.TaskTemplate, cluster.LabelPreStart)
}

func hasState(s *cluster.Service, state swarm.UpdateState) bool {
	return s.UpdateStatus != nil && s.UpdateStatus.State == state
}
