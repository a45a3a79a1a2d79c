// Package placement is the scheduler: the planner that assigns pending tasks to nodes.
//
// It moves tasks from pending to assigned, or records why no node fits. A global task already names its node, so for
// it the planner only checks that there is room. All pending tasks are placed in a single plan that accounts for its
// own placements, so no node is overcommitted. It never moves an assigned task, and uses only replicated state.
//
// A nodeSet tracks free capacity. A field holds the nodes as filtered for one set of requirements, and is shared by all
// services that have them. For each set of similar tasks of a service, a placer takes a shortlist from its field, and
// the best node from a ranking of that. [Explain] and [SuggestMoves] reuse them.
package placement

import (
	"cmp"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/reconcile"
)

// keyPending is the only key. It covers all pending tasks.
const keyPending reconcile.Key = "pending"

// Planner places tasks.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "placement" }

// Keys triggers a plan when a task becomes pending or an event may have made room.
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
		return accessPolicyChanged(e) || dataPolicyChanged(e)
	case cluster.KindService:
		return dependenciesChanged(e) || dataPolicyChanged(e)
	case cluster.KindVolume, cluster.KindPolicy:
		return true
	case cluster.KindNode:
		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		return old == nil || n == nil ||
			old.Status != n.Status ||
			old.DiskFull != n.DiskFull ||
			old.Level != n.Level ||
			old.Encryption != n.Encryption ||
			!reflect.DeepEqual(old.Spec, n.Spec) ||
			!reflect.DeepEqual(old.Description, n.Description)
	}

	return false
}

// AllKeys returns the only key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{keyPending} }

// isPending reports whether the task is waiting to be placed.
func isPending(t *cluster.Task) bool {
	return (t.NodeID == "" || t.Global) && t.Status.State == swarm.TaskStatePending && t.WantsToRun()
}

// isPlaced reports whether the task has been assigned to a node.
func isPlaced(t *cluster.Task) bool {
	return t.NodeID != "" && !cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned)
}

// Plan places every pending task for which there is room: those of rollouts, and then the oldest first.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) reconcile.Plan {
	var tasks []*cluster.Task
	stored := 0 // stored tasks come first; this round's new tasks follow, already in creation order
	for t := range env.WaitingTasks(snap, swarm.TaskStatePending) {
		if !isPending(t) {
			continue
		}

		tasks = append(tasks, t)
		if t.Version.Index != 0 {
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

	nodes := newNodeSet(snap)
	var plan reconcile.Plan
	placers := map[placerKey]*placer{}
	var unplaced []*cluster.Task
	placerFor := func(t *cluster.Task) *placer {
		k := placerKey{t.ServiceID, t.SpecVersion}
		pl := placers[k]
		if pl == nil || !sameRequirements(pl.task, t) {
			pl = nodes.newPlacer(t, env.Now)
			placers[k] = pl
		}

		return pl
	}

	for _, t := range tasks[stored:] { // no slot may take the data of one that is placed after it
		if m := nodes.homesFor(t); m != nil {
			m.Want(t)
		}
	}

	for _, t := range tasks[stored:] { // the snapshot lacks these
		nodes.noteSuccessor(t)
	}

	successorsFirst(snap, tasks)
	deps := dependencyCache{snap: snap}
	quotas := policy.NewLedger(snap)
	for _, t := range quotas.Order(tasks) {
		if deps.waitReason(t) != "" || quotas.WaitReason(t) != "" {
			unplaced = append(unplaced, t)
			continue
		}

		n, generic := placerFor(t).placeTask(t)
		if n == nil {
			unplaced = append(unplaced, t)
			continue
		}

		quotas.Add(t)
		c := cluster.ShallowCopy(t)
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

	// Explain rejections only after all placements. Otherwise the next plan would find the nodes fuller and rewrite
	// the messages.
	for _, t := range unplaced {
		problem := cmp.Or(deps.waitReason(t), quotas.WaitReason(t))
		if problem == "" {
			problem = placerFor(t).rejectionMessage(t)
		}

		if t.Status.Err != problem {
			c := cluster.ShallowCopy(t)
			c.Status.Err, c.Status.Timestamp = problem, env.Now
			plan.Groups = append(plan.Groups, store.Group{Why: problem, Changes: []store.Change{store.PutState(c)}})
		}
	}

	return plan
}

// placerKey identifies the tasks that can usually share a placer.
type placerKey struct {
	service string
	version uint64
}

// sameRequirements reports whether two tasks require the same of a node.
func sameRequirements(a, b *cluster.Task) bool {
	if a == b {
		return true
	}

	// Tasks of one spec usually share pointers, which saves the deep comparisons.
	x, y := &a.Spec, &b.Spec
	return a.IsSide() == b.IsSide() &&
		slices.Equal(a.HostPorts, b.HostPorts) &&
		(a.Access == nil) == (b.Access == nil) &&
		needsCurrentLevel(a) == needsCurrentLevel(b) &&
		(x.ContainerSpec == y.ContainerSpec || slices.Equal(requiredPlugins(x), requiredPlugins(y))) &&
		(x.ContainerSpec == y.ContainerSpec || slices.Equal(cluster.GPUsOf(x), cluster.GPUsOf(y))) &&
		swarmImageID(x) == swarmImageID(y) &&
		(x.Placement == y.Placement || reflect.DeepEqual(x.Placement, y.Placement)) &&
		(x.Resources == y.Resources || reflect.DeepEqual(cluster.Reservations(x), cluster.Reservations(y)))
}

func swarmImageID(t *swarm.TaskSpec) string {
	if t.ContainerSpec == nil {
		return ""
	}
	return cluster.SwarmImageID(t.ContainerSpec.Image)
}
