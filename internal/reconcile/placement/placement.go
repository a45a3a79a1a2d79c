// Package placement decides on which node a pending task runs.
//
// It owns one step of a task's life, pending to assigned, and the explanation of a task that fits nowhere. For a task of
// a global service, which has its node already, it decides whether the node has room now. It plans all
// pending tasks in one plan, on the snapshot and on what the plan itself has placed, so that a node is never
// overfilled. It never moves a task that has a node and never looks at what only one manager knows.
package placement

import (
	"cmp"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile"
	"shoal.dev/shoal/internal/store"
)

// keyPending is the only key: all tasks that wait for a node.
const keyPending reconcile.Key = "pending"

// Planner places tasks.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name is "placement".
func (Planner) Name() string { return "placement" }

// Keys asks for a plan when a task came to wait, and when something may have made room.
func (Planner) Keys(_ *store.Snapshot, e store.Event) []reconcile.Key {
	if affectsPlacement(e) {
		return []reconcile.Key{keyPending}
	}
	return nil
}

func affectsPlacement(e store.Event) bool {
	switch e.Kind {
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		switch {
		case t == nil:
			return isPlaced(old) && !old.Ended()
		case isPending(t):
			return old == nil || !isPending(old)
		}

		return old != nil && isPlaced(old) && (t.Ended() != old.Ended() || t.WantsToRun() != old.WantsToRun())
	case cluster.KindSwarm:
		return accessPolicyChanged(e)
	case cluster.KindService:
		return dependenciesChanged(e)
	case cluster.KindNode:
		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		return old == nil || n == nil ||
			old.Status != n.Status ||
			old.DiskFull != n.DiskFull ||
			old.Encryption != n.Encryption ||
			!reflect.DeepEqual(old.Spec, n.Spec) ||
			!reflect.DeepEqual(old.Description, n.Description)
	}

	return false
}

// AllKeys is the one key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{keyPending} }

// isPending says whether the task waits for a node.
func isPending(t *cluster.Task) bool {
	return (t.NodeID == "" || t.Global) && t.Status.State == swarm.TaskStatePending && t.WantsToRun()
}

// isPlaced says whether the task takes room on its node.
func isPlaced(t *cluster.Task) bool {
	return t.NodeID != "" && !cluster.Before(t.Status.State, swarm.TaskStateAssigned)
}

// Plan places every pending task for which there is room, the oldest first.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) reconcile.Plan {
	var tasks []*cluster.Task
	stored := 0 // so many are written already; those that are being made come after them, in the order in which they are made
	for t := range env.Waiting(snap, swarm.TaskStatePending) {
		if !isPending(t) {
			continue
		}

		if tasks = append(tasks, t); t.Version.Index != 0 {
			stored = len(tasks)
		}
	}

	if len(tasks) == 0 {
		return reconcile.Plan{}
	}

	slices.SortFunc(tasks[:stored], func(a, b *cluster.Task) int {
		return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ServiceID, b.ServiceID),
			cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.ID, b.ID))
	})

	b := newNodeSet(snap)
	var plan reconcile.Plan
	placers := map[placerKey]*placer{}
	var unplaced []*cluster.Task
	placerFor := func(t *cluster.Task) *placer {
		k := placerKey{t.ServiceID, t.SpecVersion}
		pl := placers[k]
		if pl == nil || !sameRequirements(pl.task, t) {
			pl = b.newPlacer(t, env.Now)
			placers[k] = pl
		}

		return pl
	}

	deps := dependencyCache{snap: snap}
	for _, t := range tasks {
		if deps.waitReason(t) != "" {
			unplaced = append(unplaced, t)
			continue
		}

		n, generic := placerFor(t).placeTask(t)
		if n == nil {
			unplaced = append(unplaced, t)
			continue
		}

		c := cluster.Fork(t)
		c.NodeID, c.GenericResources = n.ID, generic
		c.Status = swarm.TaskStatus{
			State:     swarm.TaskStateAssigned,
			Message:   "scheduler assigned task to node",
			Timestamp: env.Now,
		}
		if t.Global {
			c.Status.Message = "scheduler confirmed task can run on preassigned node"
		}

		plan.Groups = append(plan.Groups, store.Group{
			Why:     "placed on node " + n.ID,
			Changes: []store.Change{store.PutBoth(c)},
		})
	}

	// The explanations come last, when the nodes are as full as this plan leaves them: otherwise the next plan, finding
	// them fuller, would say something else.
	for _, t := range unplaced {
		problem := deps.waitReason(t)
		if problem == "" {
			problem = placerFor(t).rejectionMessage(t)
		}

		plan.Reasons = append(plan.Reasons, "task "+t.ID+": "+problem)
		if t.Status.Err != problem {
			c := cluster.Fork(t)
			c.Status.Err, c.Status.Timestamp = problem, env.Now
			plan.Groups = append(plan.Groups, store.Group{Why: problem, Changes: []store.Change{store.PutState(c)}})
		}
	}

	return plan
}

// placerKey tells tasks apart that cannot be placed alike.
type placerKey struct {
	service string
	version uint64
}

// sameRequirements says whether two tasks ask the same of a node.
func sameRequirements(a, b *cluster.Task) bool {
	if a == b {
		return true
	}

	// Tasks of one spec usually share pointers, which saves the deep comparisons.
	x, y := &a.Spec, &b.Spec
	return slices.Equal(a.HostPorts, b.HostPorts) &&
		(a.Access == nil) == (b.Access == nil) &&
		(x.ContainerSpec == y.ContainerSpec || slices.Equal(requiredPlugins(x), requiredPlugins(y))) &&
		(x.Placement == y.Placement || reflect.DeepEqual(x.Placement, y.Placement)) &&
		(x.Resources == y.Resources || reflect.DeepEqual(cluster.Reservations(x), cluster.Reservations(y)))
}
