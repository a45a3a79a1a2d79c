// Package rebalance is the planner that evens out a service's tasks across nodes, for example after a node joins or
// returns. It acts continuously on services that opt in by label, or once on a user's request.
//
// It sets [cluster.Task.Moving] on the tasks that package placement suggests, and clears
// [cluster.Service.Rebalancing] when done. It never creates or stops a task: the service planner replaces the marked
// ones. It waits while the service is being updated or has unplaced tasks, and respects the parallelism of its update
// config.
package rebalance

import (
	"fmt"
	"reflect"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/volume/homes"
)

// recheckInterval is how often an unevenly spread service is replanned without an event. Other services may have
// freed capacity, or failures on a node may have expired.
const recheckInterval = 30 * time.Second

// Planner marks tasks for relocation. Its keys are service IDs.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "rebalance" }

// Keys returns the rebalancing services affected by a change to a service, task or node.
func (p Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindService:
		if s, _ := e.New.(*cluster.Service); s != nil && s.ShouldRebalance() {
			return []reconcile.Key{reconcile.Key(e.ID)}
		}
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		if old != nil && t != nil &&
			old.Version == t.Version && old.Ended() == t.Ended() && old.RunningAt == t.RunningAt {
			return nil // an intermediate status
		}

		if t == nil {
			t = old
		}

		if s, ok := store.Get[*cluster.Service](snap, t.ServiceID); ok && s.ShouldRebalance() {
			return []reconcile.Key{reconcile.Key(s.ID)}
		}
	case cluster.KindNode:
		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		if old == nil || n == nil ||
			old.Status.State != n.Status.State ||
			old.DiskFull != n.DiskFull ||
			old.Encryption != n.Encryption ||
			!reflect.DeepEqual(old.Spec, n.Spec) ||
			!reflect.DeepEqual(old.Description, n.Description) {
			return p.AllKeys(snap)
		}
	}

	return nil
}

// AllKeys returns every service that has rebalancing enabled or requested.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for s := range snap.RebalancingServices() {
		keys = append(keys, reconcile.Key(s.ID))
	}
	return keys
}

// Plan marks the tasks that should move now.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	svc, ok := store.Get[*cluster.Service](snap, string(key))
	if !ok || !svc.ShouldRebalance() {
		return reconcile.Plan{}
	}

	var plan reconcile.Plan
	running, busy, ok := surveyTasks(snap, svc)
	if !ok {
		return plan
	}

	limit := len(running)
	if p := parallelism(svc); p > 0 {
		limit = int(min(p, 1<<31)) - busy
	}

	if limit <= 0 && busy > 0 {
		return plan
	}

	moves := placement.SuggestMoves(snap, running, limit, env.Now)
	for _, m := range moves {
		t := cluster.ShallowCopy(m.Task)
		t.Moving = true
		plan.Groups = append(plan.Groups, store.Group{
			Why:     fmt.Sprintf("task %s moves to node %s, which has fewer of the service's tasks", t.ID, m.To.ID),
			Changes: []store.Change{store.PutSpec(t)},
		})
	}

	auto := svc.Spec.Labels[cluster.LabelRebalance] == cluster.RebalanceAuto
	if len(moves) == 0 && auto && mayBeUneven(snap, svc, running) {
		plan.ReplanAt = env.Now.Add(recheckInterval)
	}

	if len(moves) == 0 && busy == 0 && svc.Rebalancing {
		s := cluster.ShallowCopy(svc)
		s.Rebalancing = false
		plan.Groups = append(plan.Groups, store.Group{
			Why:     "the service is balanced",
			Changes: []store.Change{store.PutState(s)},
		})
	}

	return plan
}

// mayBeUneven reports whether the service might be spread better if all active nodes could take its tasks.
func mayBeUneven(snap *store.Snapshot, svc *cluster.Service, running []*cluster.Task) bool {
	perNode := map[string]int{}
	for _, t := range running {
		perNode[t.NodeID]++
	}

	least, most := len(running), 0
	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State == swarm.NodeStateReady && n.Spec.Availability == swarm.NodeAvailabilityActive {
			least, most = min(least, perNode[n.ID]), max(most, perNode[n.ID])
		}
	}

	p := svc.Spec.TaskTemplate.Placement
	return most-least > 1 || p != nil && len(p.Preferences) > 0 || svc.SpreadsOverZones(store.List[*cluster.Node](snap))
}

// parallelism returns how many tasks may be replaced at a time. Zero means no limit.
func parallelism(svc *cluster.Service) uint64 {
	if c := svc.Spec.UpdateConfig; c != nil {
		return c.Parallelism
	}
	return 1
}

// surveyTasks returns the running tasks that may move, and the number of slots whose task is missing or still
// starting. ok is false if nothing may move yet.
func surveyTasks(snap *store.Snapshot, svc *cluster.Service) (running []*cluster.Task, busy int, ok bool) {
	st := svc.UpdateStatus
	if st != nil && st.State != swarm.UpdateStateCompleted && st.State != swarm.UpdateStateRollbackCompleted {
		return nil, 0, false
	}

	slots := map[int]bool{}
	for t := range snap.TasksByService(svc.ID) {
		if t.DesiredState != swarm.TaskStateRemove {
			slots[t.Slot] = true // including finished slots
		}

		if !t.WantsToRun() {
			continue
		}

		c, ok := store.Get[*cluster.Claim](snap, t.SlotClaim())
		switch ownsSlot := ok && c.Owner == t.ID; {
		case !t.MatchesService(svc): // it is about to be updated
			return nil, 0, false
		case t.NodeID == "" || cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned):
			return nil, 0, false
		case ownsSlot && t.Moving:
			return nil, 0, false
		case !ownsSlot: // a stand-in; its replacement is counted instead
		case t.Status.State != swarm.TaskStateRunning:
			busy++
		case isMovable(t) && !homes.Follows(snap, t):
			running = append(running, t)
		}
	}

	if want := svc.Replicas(); uint64(len(slots)) < want {
		return running, busy + int(min(want-uint64(len(slots)), 1<<31)), true
	}

	return running, busy, true
}

// isMovable reports whether the restart policy allows replacing the task.
func isMovable(t *cluster.Task) bool {
	rp := t.Spec.RestartPolicy
	return rp == nil || rp.Condition != swarm.RestartPolicyConditionNone
}
