// Package hooks is the planner that decides when a service's tasks may start, and when they may get a new template.
//
// The first start waits for the service's dependencies. The planner records those that are satisfied in Service.Met,
// and package placement assigns no task until all are. They are never checked again for a restart or a new replica.
//
// A new template waits for its hooks and dependencies ([cluster.HookWait]). Meanwhile package service makes tasks from
// the earlier one:
//
//  1. Package control begins the wait for hooks, together with the update ([transition.Update]).
//  2. The planner waits for the dependencies, and for any hook of an earlier update.
//  3. It creates the task of a hook with the desired state ready. Once the task is prepared, and no replica writes to
//     its volumes, it lets the task start.
//  4. After the last hook it ends the wait for hooks, and package service rolls the template out. After a failed one it
//     pauses the update or rolls it back. A gated service waits until its stack's rollout opens the gate.
//
// Each of these is one group that also writes the service, so a new leader neither skips nor repeats a hook.
package hooks

import (
	"cmp"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/reconcile"
)

// Planner records met dependencies and takes holds to their end. Its keys are the IDs of waiting services.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "hold" }

// Keys returns the waiting services that an event may affect. A hold also depends on its dependencies' dependencies,
// so a change to any service affects it.
func (Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindService:
		s, _ := cmp.Or(e.New, e.Old).(*cluster.Service)
		return waitingKeys(snap, func(w *cluster.Service) bool {
			return w.ID == s.ID || w.HookWait != nil || w.DependsOn(s.Spec.Name)
		})
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		if old != nil && t != nil && old.Status.State == t.Status.State && old.DesiredState == t.DesiredState {
			return nil
		}

		t = cmp.Or(t, old)
		return waitingKeys(snap, func(w *cluster.Service) bool {
			return w.ID == t.ServiceID && w.HookWait != nil || w.DependsOn(t.ServiceName)
		})
	case cluster.KindNode:
		return waitingKeys(snap, func(w *cluster.Service) bool { return w.HookWait != nil })
	}

	return nil
}

// AllKeys returns every service that waits for its hooks or has unmet dependencies.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	return waitingKeys(snap, func(*cluster.Service) bool { return true })
}

func waitingKeys(snap *store.Snapshot, matches func(*cluster.Service) bool) (keys []reconcile.Key) {
	for s := range snap.WaitingServices() {
		if matches(s) {
			keys = append(keys, reconcile.Key(s.ID))
		}
	}
	return keys
}

// Plan records the service's newly met dependencies, or else advances its wait for hooks.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	s, ok := store.Get[*cluster.Service](snap, string(key))
	if !ok {
		return reconcile.Plan{}
	}

	met := slices.Clone(s.Met)
	for _, d := range s.UnmetDependencies() {
		target, ok := snap.ResolveDependency(s, d)
		if ok && !depends.BlocksDependents(target) && depends.Satisfies(snap, target, d.Condition, d.MustComplete()) {
			met = append(met, d.String())
		}
	}

	switch {
	case len(met) > len(s.Met):
		c := cluster.ShallowCopy(s)
		c.Met = met
		return planGroup("a dependency is met", store.PutState(c))
	case s.HookWait != nil:
		return waiter{snap, env, s}.advance()
	}

	return reconcile.Plan{}
}

// OnRemoval returns the changes that keep a stack's services from going on without the hooks of one that is removed.
func OnRemoval(snap *store.Snapshot, s *cluster.Service, now time.Time) []store.Change {
	changes := waiter{snap, reconcile.Env{Now: now}, s}.failDependents("removed")
	return slices.DeleteFunc(changes, func(c store.Change) bool {
		_, stack := cluster.SubjectOf(c.Value)
		return stack == "" || stack != s.Spec.Labels[cluster.LabelStack]
	})
}

func planGroup(why string, changes ...store.Change) reconcile.Plan {
	return reconcile.Plan{Groups: []store.Group{{Why: why, Changes: changes}}}
}
