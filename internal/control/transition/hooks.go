package transition

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
)

// updateHookWait begins, restarts or keeps the wait for hooks of a service that a user creates or updates. old is nil
// for a creation.
func updateHookWait(snap *store.Snapshot, s, old *cluster.Service, now time.Time) {
	if old == nil || old.HookWait == nil {
		if !needsHookWait(snap, s, old) {
			return
		}

		beginHookWait(s, old, now)
		if isUnstarted(snap, old) {
			s.PreviousSpec = nil // or its waiting tasks would start with the earlier template
		}
		return
	}

	s.PreviousSpec = old.PreviousSpec
	changesTemplate := !cluster.SameTemplate(&s.Spec, &old.Spec)
	isStart := old.StartsAfterHooks() && cluster.IsStopped(&old.Spec) && !cluster.IsStopped(&s.Spec)
	isRetry := old.HookWait.Failed && (isStart || !isOnlyScaled(s, old))
	if changesTemplate || isRetry {
		beginHookWait(s, old, now)
		return
	}

	s.UpdateStatus = old.UpdateStatus
	if !s.HookWait.Failed && !s.HookWait.Abandoned {
		reportWaiting(s, now)
	}
	if startsRun(s, old) {
		s.HookWait = new(*s.HookWait)
		s.HookWait.Run = s.JobStatus.JobIteration.Index
	}
}

// needsHookWait reports whether an update must wait for hooks or dependencies. The service does not wait yet.
func needsHookWait(snap *store.Snapshot, s, old *cluster.Service) bool {
	switch {
	case old != nil && cluster.SameTemplate(&s.Spec, &old.Spec):
		return false
	case old != nil && isRestart(s, old):
		return false // its hooks have run for this template
	case len(s.PreStartHooks()) > 0:
		return true
	case !isUnstarted(snap, old):
		return len(depends.FindWait(snap, s).For) > 0
	}

	// The first tasks of a new service wait for its dependencies in any case. But if a dependency waits for its hooks
	// and is then rolled back, its old tasks would meet the condition, and this service would start without their
	// hooks.
	return slices.ContainsFunc(s.Dependencies(), func(d cluster.Dependency) bool {
		target, ok := snap.ResolveDependency(s, d)
		return ok && depends.BlocksDependents(target)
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

func beginHookWait(s, old *cluster.Service, now time.Time) {
	s.HookWait = &cluster.HookWait{Gated: old != nil && old.HookWait != nil && old.HookWait.Gated}
	if old != nil && (startsRun(s, old) || old.RunWaits()) {
		s.HookWait.Run = s.JobStatus.JobIteration.Index
	}

	s.UpdateStatus = nil // or the wait for hooks would keep the start of the earlier update
	reportWaiting(s, now)
}

// reportWaiting sets the status of a waiting service of which nothing has failed.
func reportWaiting(s *cluster.Service, now time.Time) {
	switch {
	case s.HookWaitIsIdle():
		Idle(s)
	case !hasState(s, swarm.UpdateStateUpdating):
		Begin(s, now)
	}
}

func startsRun(s, old *cluster.Service) bool {
	return s.JobStatus != nil && s.JobStatus.JobIteration != old.JobStatus.JobIteration
}

// isOnlyScaled reports whether the update changes the number of replicas, and no label. A user who scales a failing
// service does not ask for its migration to run again.
func isOnlyScaled(s, old *cluster.Service) bool {
	return !reflect.DeepEqual(s.Spec.Mode, old.Spec.Mode) && maps.Equal(s.Spec.Labels, old.Spec.Labels)
}

// StartHook records the task of a waiting service's next hook. Both must be stored together, so that no hook runs
// twice.
func StartHook(s *cluster.Service, hook *cluster.Task, now time.Time) {
	s.HookWait = &cluster.HookWait{
		Started: s.HookWait.Started + 1,
		Task:    hook.ID,
		Run:     s.HookWait.Run,
		Gated:   s.HookWait.Gated,
	}
	Report(s, cluster.DescribeHook(hook), now)
}

// PassHook records that the last hook of a gated service has succeeded. The service goes on waiting for its turn.
func PassHook(s *cluster.Service, now time.Time) {
	s.HookWait = &cluster.HookWait{Started: s.HookWait.Started, Run: s.HookWait.Run, Gated: true}
	Report(s, "its steps have succeeded", now)
}

// SetGate says whether a service goes on waiting after its last hook. It does nothing to a service that does not wait.
func SetGate(s *cluster.Service, isGated bool) {
	if s.HookWait != nil {
		s.HookWait = new(*s.HookWait)
		s.HookWait.Gated = isGated
	}
}

// Release ends a service's wait for its hooks, so that its replicas get the new template.
func Release(s *cluster.Service, now time.Time) {
	s.HookWait = nil
	switch {
	case s.JobStatus != nil, s.PreviousSpec == nil: // neither a job nor a first start has tasks to replace
		s.UpdateStatus = nil
	case !hasState(s, swarm.UpdateStateRollbackStarted):
		Report(s, "", now)
	}
}

// Block pauses a waiting service for as long as a dependency has failed. It goes on by itself when that recovers.
func Block(s *cluster.Service, reason string, now time.Time) {
	s.UpdateStatus = nextStatus(s, swarm.UpdateStatePaused, cluster.UpdatePaused.Message(reason), now)
}

// FailHookWait pauses a waiting service until a user acts.
func FailHookWait(s *cluster.Service, reason string, now time.Time) {
	s.HookWait = new(*s.HookWait)
	s.HookWait.Failed, s.HookWait.Abandoned = true, false
	Block(s, reason, now)
}
