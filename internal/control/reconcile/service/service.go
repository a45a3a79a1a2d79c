// Package service is the planner that turns services into tasks. It implements scaling, restart policies, eviction
// from unusable nodes, rolling updates, rollbacks and jobs.
//
// Like every [reconcile.Planner], it is a pure function from a store snapshot to groups of changes; each group
// commits atomically. The progress of an update is derived from stored records (UpdateStatus and task timestamps), so
// a new leader continues where the old one stopped.
//
// The planner writes the desired state of tasks, the claims of slots while their service exists, and the service's
// UpdateStatus, Canary and Gap. It changes a service's Spec only for an automatic rollback. Choosing nodes and
// addresses is left to packages placement and address. It never deletes a task either: it sets the desired state to
// remove, and package reap deletes it.
//
// # Terms
//
//   - A slot is the position of one replica: a number, or a node for a global service. A task never restarts; it is
//     replaced by a new task in the same slot.
//   - A slot's claim is a record that names its current task. It is written together with each new task, so two plans
//     cannot both fill the slot.
//   - A task is outdated if it no longer matches its service's spec. A rollout, which is an update or a rollback,
//     replaces outdated tasks.
//   - A stand-in is an old task that keeps serving until its replacement runs or, in a stop-first update, until
//     that is prepared.
//   - A replacement that must wait is created with the desired state ready, and later promoted to running.
//   - A task is meant to run ([cluster.Task.WantsToRun]) until its desired state becomes shutdown or remove. It is
//     serving if it is also running and may stay on its node.
//   - An eviction replaces a task whose node can no longer host it. A relocation replaces a healthy task to even out
//     the spread across nodes, or to leave a drained node start-first.
//   - A service that waits for its hooks ([cluster.HookWait]) has no outdated task and no rollout. Its new tasks get
//     the template in force.
//   - A canary is an extra task with a new template, in a slot of its own ([cluster.Canary]). Until the promotion, the
//     other slots are planned like those of a waiting service.
//   - A side task has no slot and is never replaced. Package hooks creates those of pre-start hooks.
//   - A run is one execution of a job (Docker's JobIteration).
//
// # Reading order
//
// [Planner.Plan] creates a planBuilder (builder.go), and branches by service mode into replicated.go, global.go or
// job.go. Each groups the tasks into slots (slot.go), decides which slots should exist, and calls reconcileSlot
// (replace.go) on them. update.go paces rollouts, and canary.go the canary phase before one; writers.go keeps two tasks
// of a slot off one volume; room.go keeps a rollout from stopping a task whose successor would get no node, and
// handover.go one whose successor is not prepared; moveorder.go stops a proxy before its backend; relocate.go, side.go
// and takeback.go cover special cases. hostname.go and keptfiles.go say what a new task inherits from the previous one.
// gap.go lets connections wait while a service has no ready task, and sleep.go stops and starts the replicas of an idle
// stack.
package service

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/volume/homes"
)

// Planner plans the tasks of services. Its keys are service IDs.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "service" }

// Keys returns the services to replan after an event: the service that changed, the service of a task that changed,
// or, for a node, all global services and all services with tasks on it. It adds the companions that may have to follow.
func (Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	return slices.Concat(ownKeys(snap, e), companionKeys(snap, e), sleeperKeys(snap, e))
}

// companionKeys returns the services whose [homes.Meeting] an event may have changed.
func companionKeys(snap *store.Snapshot, e store.Event) (keys []reconcile.Key) {
	var names []string
	var services []*cluster.Service
	switch o := cmp.Or(e.New, e.Old).(type) {
	case *cluster.Service:
		services = append(services, o)
	case *cluster.Task:
		if old, _ := e.Old.(*cluster.Task); (old != nil && homes.IsLive(old)) != homes.IsLive(o) {
			names = append(names, o.ServiceName)
		}
	case *cluster.Volume:
		for _, u := range o.Users {
			names = append(names, u.Service)
		}
	case *cluster.Node:
		if old, _ := e.Old.(*cluster.Node); old != nil && nodeChanged(old, o) {
			services = slices.Collect(store.List[*cluster.Service](snap))
		}
	}

	for _, name := range names {
		if s, ok := snap.ServiceByName(name); ok {
			services = append(services, s)
		}
	}

	for _, s := range services {
		for _, companion := range homes.Companions(snap, s) {
			if companion.ID != "" {
				keys = append(keys, reconcile.Key(companion.ID))
			}
		}
	}
	return keys
}

func ownKeys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindService:
		old, _ := e.Old.(*cluster.Service)
		svc, _ := e.New.(*cluster.Service)
		if old != nil && svc != nil && !serviceChanged(old, svc) {
			return nil // for example, only its endpoint or schedule status changed
		}

		return []reconcile.Key{reconcile.Key(e.ID)}
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		if old != nil && t != nil && !taskChanged(snap, old, t) {
			return nil // for example, it was only given a node or an address
		}

		if t == nil {
			t = old
		}

		return append(slices.Concat(movingWithKeys(snap, t), backendKeys(snap, t)), reconcile.Key(t.ServiceID))
	case cluster.KindVolume:
		return volumeUsers(snap, e)
	case cluster.KindStack:
		return stoppedServices(snap, e)
	case cluster.KindSwarm:
		return Planner{}.AllKeys(snap) // its labels may release tasks that stay for their data
	case cluster.KindEdge:
		return Planner{}.AllKeys(snap) // tasks behind the edge need mesh addresses
	case cluster.KindNode:
		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		if old != nil && n != nil && !nodeChanged(old, n) {
			return nil
		}

		var keys []reconcile.Key
		seen := map[string]bool{}
		for s := range snap.GlobalServices() {
			seen[s.ID] = true
			keys = append(keys, reconcile.Key(s.ID))
		}

		for t := range snap.TasksByNode(e.ID) {
			if !seen[t.ServiceID] {
				seen[t.ServiceID] = true
				keys = append(keys, reconcile.Key(t.ServiceID))
			}
			keys = append(keys, backendKeys(snap, t)...) // nobody waits for a proxy whose node is down
		}

		return keys
	}

	return nil
}

// volumeUsers returns the services with tasks on the volume of an event.
func volumeUsers(snap *store.Snapshot, e store.Event) []reconcile.Key {
	v := cmp.Or(e.New, e.Old).(*cluster.Volume)

	var keys []reconcile.Key
	for _, t := range homes.TasksWith(snap, v.Home, v.Name) {
		keys = append(keys, reconcile.Key(t.ServiceID))
	}
	return keys
}

// serviceChanged reports whether a service changed in a way that affects its tasks.
func serviceChanged(old, svc *cluster.Service) bool {
	return old.Version != svc.Version ||
		!reflect.DeepEqual(old.UpdateStatus, svc.UpdateStatus) ||
		!reflect.DeepEqual(old.JobStatus, svc.JobStatus) ||
		!reflect.DeepEqual(old.HookWait, svc.HookWait) ||
		!reflect.DeepEqual(old.Canary, svc.Canary) ||
		old.Gap != svc.Gap ||
		!reflect.DeepEqual(old.Sleep, svc.Sleep) ||
		old.Replicas() != svc.Replicas()
}

// taskChanged reports whether a task changed in a way that affects its service's plan.
func taskChanged(snap *store.Snapshot, old, t *cluster.Task) bool {
	isUnplaced := cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned)
	refused := isUnplaced && old.Status.Err != t.Status.Err                   // see makeRoom
	prepared := t.Predecessor != "" && t.Status.State == swarm.TaskStateReady // see handOver
	runsUnderID := old.RunningAt != t.RunningAt && t.Hostname == "" && cluster.IsComposeMode(t.Labels)
	return old.DesiredState != t.DesiredState ||
		runsUnderID || // see recordHostnames
		old.Moving != t.Moving ||
		old.StopPhase() != t.StopPhase() || old.Traffic != t.Traffic || old.IsUnhealthy() != t.IsUnhealthy() ||
		old.Startup.IsCalled != t.Startup.IsCalled || // see awaitsVerdictOnPort
		prepared || waitsForVolume(t) ||
		t.IsHook() && (old.Status.State != t.Status.State || old.NodeID != t.NodeID) ||
		old.Ended() != t.Ended() ||
		((old.RunningAt != t.RunningAt || refused) && awaitsRunningTasks(snap, t))
}

// nodeChanged reports whether a node changed in a way that affects which services may run on it.
func nodeChanged(a, b *cluster.Node) bool {
	return a.Status != b.Status ||
		!reflect.DeepEqual(a.Spec, b.Spec) ||
		a.Description.Hostname != b.Description.Hostname ||
		a.Description.Platform != b.Description.Platform ||
		!slices.Equal(a.Description.Engine.Plugins, b.Description.Engine.Plugins) ||
		!maps.Equal(a.Description.Engine.Labels, b.Description.Engine.Labels)
}

// awaitsRunningTasks reports whether the task's service is being updated or is in a gap, or its slot moves to another
// node. All of these advance when a new task starts running.
func awaitsRunningTasks(snap *store.Snapshot, t *cluster.Task) bool {
	svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	if !ok {
		return false
	}
	if svc.ShouldRebalance() || svc.Gap.IsOpen() {
		return true
	}
	if !t.Global && isRelocating(&slot{current: t, tasks: slices.Collect(snap.TasksInSlot(svc.ID, t.Slot))}) {
		return true
	}

	st := svc.UpdateStatus
	return st != nil && st.State != swarm.UpdateStateCompleted && st.State != swarm.UpdateStateRollbackCompleted
}

// AllKeys returns every service, including deleted ones that still have tasks.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	seen := map[string]bool{}
	for s := range store.List[*cluster.Service](snap) {
		seen[s.ID] = true
		keys = append(keys, reconcile.Key(s.ID))
	}

	for t := range store.List[*cluster.Task](snap) {
		if !seen[t.ServiceID] {
			seen[t.ServiceID] = true
			keys = append(keys, reconcile.Key(t.ServiceID))
		}
	}

	return keys
}

// Plan returns the changes that bring a service's tasks closer to its spec.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	id := string(key)
	if id == "" {
		return reconcile.Plan{} // tasks without a service are network attachments
	}

	svc, ok := store.Get[*cluster.Service](snap, id)
	if !ok {
		b := &planBuilder{snap: snap, env: env}
		for t := range snap.AllTasksOf(id) {
			b.removeTask(t, "the service is gone")
		}

		return b.plan
	}

	b, hasTemplate := newPlanBuilder(snap, svc, env)
	switch intent.Order(snap, svc) {
	case intent.Restoring:
		b.stopForRestore()
	case intent.CheckingWrites:
		b.stopForWriteCheck()
	default:
		b.reconcileTasks(hasTemplate)
	}

	b.steerTraffic()
	b.trackGap()
	return b.plan
}

// reconcileTasks plans the tasks of a service that its stack does not keep stopped.
func (b *planBuilder) reconcileTasks(hasTemplate bool) {
	b.recordHostnames()
	b.reconcileSideTasks()

	svc := b.stored
	switch m := svc.Spec.Mode; {
	case !hasTemplate:
		for t := range b.snap.TasksByService(svc.ID) {
			b.removeTask(t, "it waits with an earlier template")
		}
	case b.handDownPlacement(): // the rest is planned once that is committed
	case svc.RunWaits():
		b.retireEarlierRuns(nil)
	case b.isIdleJob():
		b.reconcileIdleJob()
	case m.Global != nil, m.GlobalJob != nil:
		b.retireEarlierRuns(nil)
		b.reconcileGlobal()
	case m.ReplicatedJob != nil:
		b.reconcileReplicatedJob(m.ReplicatedJob)
	default:
		b.reconcileReplicated(svc.Replicas())
	}
}
