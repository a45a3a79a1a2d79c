// Package gate is the planner that tracks startup dependencies between services.
//
// It records satisfied dependencies in Service.Met. They are never checked again, so restarts and new replicas do not
// wait. The gate is enforced by package placement, which assigns no task of a service with unmet dependencies and
// reports what it is waiting for.
package gate

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// Planner records met dependencies. Its keys are the IDs of waiting services.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "gate" }

// Keys returns the waiting services affected by a change to themselves, to a dependency or to one of its tasks.
func (Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	var keys []reconcile.Key
	addDependents := func(name string) {
		for s := range snap.WaitingServices() {
			if s.WaitsFor(name) {
				keys = append(keys, reconcile.Key(s.ID))
			}
		}
	}

	switch e.Kind {
	case cluster.KindService:
		if s, _ := e.New.(*cluster.Service); s != nil {
			if len(s.UnmetDependencies()) > 0 {
				keys = append(keys, reconcile.Key(s.ID))
			}

			addDependents(s.Spec.Name)
		}
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		if t != nil && (old == nil || old.Status.State != t.Status.State || old.DesiredState != t.DesiredState) {
			addDependents(t.ServiceName)
		}
	}

	return keys
}

// AllKeys returns every service with unmet dependencies.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for s := range snap.WaitingServices() {
		keys = append(keys, reconcile.Key(s.ID))
	}
	return keys
}

// Plan records the service's newly met dependencies.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, _ reconcile.Env) reconcile.Plan {
	s, ok := store.Get[*cluster.Service](snap, string(key))
	if !ok {
		return reconcile.Plan{}
	}

	met := slices.Clone(s.Met)
	for _, d := range s.UnmetDependencies() {
		if target, ok := snap.ResolveDependency(s, d); ok && serviceSatisfies(snap, target, d.Condition) {
			met = append(met, d.String())
		}
	}

	if len(met) == len(s.Met) {
		return reconcile.Plan{}
	}

	c := cluster.ShallowCopy(s)
	c.Met = met
	return reconcile.Plan{Groups: []store.Group{{
		Why:     "a dependency is met",
		Changes: []store.Change{store.PutState(c)},
	}}}
}

// serviceSatisfies reports whether enough slots of the service satisfy the condition: the desired number, or all
// existing ones for a global service. For a job, only the current run counts.
func serviceSatisfies(snap *store.Snapshot, s *cluster.Service, condition string) bool {
	satisfied, all := map[string]bool{}, map[string]bool{}
	for t := range snap.TasksByService(s.ID) {
		if s.JobStatus != nil && (t.JobIteration == nil || t.JobIteration.Index != s.JobStatus.JobIteration.Index) {
			continue
		}

		slot := t.SlotClaim()
		if t.WantsToRun() {
			all[slot] = true
		}

		if taskSatisfies(t, condition) {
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
