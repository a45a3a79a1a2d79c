// Package depends judges a service's dependencies: whether they meet their conditions, and which of them a service's
// new template still waits for. It is pure.
package depends

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// Wait lists the dependencies that a service waits for before its pre-start hooks.
type Wait struct {
	// For names the dependencies that are not ready for the new template.
	For []string
	// BlockedBy names one of them, or of theirs, that has failed. It is empty while waiting can help.
	BlockedBy string
}

// FindWait returns the dependencies that keep a service's template from its tasks: those that wait for their own hooks,
// and those that must complete and have not. A hook also needs the others to meet their conditions with their own new
// templates: it has one try, and must not meet a database that is being restarted.
func FindWait(snap *store.Snapshot, s *cluster.Service) Wait {
	return findWaitOnce(snap, s, map[string]bool{})
}

// findWaitOnce notes the services that it visits in seen, so that a cycle of dependencies ends.
func findWaitOnce(snap *store.Snapshot, s *cluster.Service, seen map[string]bool) (w Wait) {
	seen[s.ID] = true
	hasHooks := len(s.PreStartHooks()) > 0
	for _, d := range s.Dependencies() {
		target, exists := snap.ResolveDependency(s, d)
		switch {
		case !exists:
			if hasHooks && !slices.Contains(s.Met, d.String()) {
				w.For = append(w.For, d.Service)
			}
		case BlocksDependents(target):
			w.For = append(w.For, target.Spec.Name)
			if target.HookWait.Failed {
				w.BlockedBy = cmp.Or(w.BlockedBy, target.Spec.Name)
			} else if !seen[target.ID] {
				w.BlockedBy = cmp.Or(w.BlockedBy, findWaitOnce(snap, target, seen).BlockedBy)
			}
		case (hasHooks || d.MustComplete()) && !Satisfies(snap, target, d.Condition, true):
			w.For = append(w.For, target.Spec.Name)
			if hasGivenUp(snap, target) {
				w.BlockedBy = cmp.Or(w.BlockedBy, target.Spec.Name)
			}
		}
	}

	return w
}

// HasCompleted reports whether a service has completed with its current template, or a job in its current run.
func HasCompleted(snap *store.Snapshot, s *cluster.Service) bool {
	return Satisfies(snap, s, cluster.ServiceCompleted, true)
}

// BlocksDependents reports whether the services that depend on s must wait, because s waits for its own hooks and is
// meant to have tasks.
func BlocksDependents(s *cluster.Service) bool { return s.HookWait != nil && !s.HookWaitIsIdle() }

// isCurrent reports whether the task is of the service's current run or, if that is no job, of its current template.
func isCurrent(s *cluster.Service, t *cluster.Task) bool {
	if s.JobStatus != nil {
		return t.JobIteration != nil && t.JobIteration.Index == s.JobStatus.JobIteration.Index
	}
	return t.MatchesService(s)
}

// hasGivenUp reports whether the service's update is paused, or a current task has failed and no task is left to run.
func hasGivenUp(snap *store.Snapshot, s *cluster.Service) bool {
	if status.HasUpdateState(&s.Service, swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused) {
		return true
	}

	failed := false
	for t := range snap.TasksByService(s.ID) {
		complete := t.Status.State == swarm.TaskStateComplete
		if t.WantsToRun() && !complete {
			return false
		}

		failed = failed || isCurrent(s, t) && !complete && t.DesiredState != swarm.TaskStateRemove
	}

	return failed
}

// Satisfies reports whether enough slots of the service satisfy the condition: the desired number, or all
// existing ones for a global service. Only current tasks count for a job, and if onlyCurrent is set.
func Satisfies(snap *store.Snapshot, s *cluster.Service, condition string, onlyCurrent bool) bool {
	satisfied, all := map[string]bool{}, map[string]bool{}
	for t := range snap.TasksByService(s.ID) {
		counts := !onlyCurrent && s.JobStatus == nil || isCurrent(s, t)
		if !counts && s.JobStatus != nil || t.IsCanary() {
			continue
		}

		slot := t.SlotClaim()
		if t.WantsToRun() {
			all[slot] = true
		}

		if counts && taskSatisfies(t, condition) {
			all[slot], satisfied[slot] = true, true
		}
	}

	want := max(len(all), 1)
	switch m := s.Spec.Mode; {
	case m.ReplicatedJob != nil && condition != cluster.ServiceCompleted:
		want = 1 // a job may limit its concurrency, so one task is enough
	case m.ReplicatedJob != nil && m.ReplicatedJob.TotalCompletions != nil:
		want = int(*m.ReplicatedJob.TotalCompletions)
	case m.Replicated != nil:
		want = int(s.Replicas())
	}

	return len(satisfied) >= want
}

// taskSatisfies reports whether the task satisfies the condition.
func taskSatisfies(t *cluster.Task, condition string) bool {
	switch t.Status.State {
	case swarm.TaskStateComplete:
		return true
	case swarm.TaskStateRunning:
		return condition != cluster.ServiceCompleted && t.WantsToRun()
	case swarm.TaskStateStarting:
		return condition == cluster.ServiceStarted && t.WantsToRun()
	}

	return false
}
