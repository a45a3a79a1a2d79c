package sim

import (
	"fmt"
	"maps"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// maybeAutoRebalance enables automatic rebalancing for half of the replicated services.
func (w *world) maybeAutoRebalance(s *cluster.Service) {
	if s.Spec.Mode.Replicated != nil && w.rng.IntN(2) == 0 {
		labels := map[string]string{cluster.LabelRebalance: cluster.RebalanceAuto}
		maps.Copy(labels, s.Spec.Labels)
		s.Spec.Labels = labels
	}
}

// rebalanceService requests a rebalance, as package control does.
func (w *world) rebalanceService(id string) {
	w.update("service rebalance "+id, func(tx *store.Tx) error {
		s, ok := store.Get[*cluster.Service](tx.Snapshot, id)
		if !ok || s.Spec.Mode.Replicated == nil {
			return fmt.Errorf("rebalance can only be used with replicated mode")
		}

		c := s.Clone().(*cluster.Service)
		c.Rebalancing = true
		tx.Write(store.PutState(c))
		return nil
	})
}

// checkMove checks that a task is moved only if its service wants rebalancing, and within the update parallelism.
func (ck *checker) checkMove(after *store.Snapshot, t *cluster.Task) {
	svc, ok := store.Get[*cluster.Service](after, t.ServiceID)
	if !ok || ck.changedSinceRound(svc) || ck.world.opts.Late {
		return
	}

	// A drain moves all of a node's tasks at once, whatever else their services do.
	n, ok := after.Node(t.NodeID)
	if !ok || ck.changedSinceRound(n) || n.Spec.Availability == swarm.NodeAvailabilityDrain {
		return
	}

	ck.world.stats.Moved++
	if !svc.Rebalancing && svc.Spec.Labels[cluster.LabelRebalance] != cluster.RebalanceAuto {
		ck.world.failf("task %s moves although service %s is not being rebalanced", t.ID, svc.ID)
	}

	if isUpdating(svc) {
		ck.world.failf("task %s moves during an update of service %s", t.ID, svc.ID)
	}

	limit := uint64(1)
	if svc.Spec.UpdateConfig != nil {
		limit = svc.Spec.UpdateConfig.Parallelism
	}

	busy := map[int]bool{}
	for o := range after.TasksByService(svc.ID) {
		inTransition := o.WantsToRun() && (o.Moving || o.Status.State != swarm.TaskStateRunning)
		if ck.visibleToRound(o) && inTransition || o.ID == t.ID {
			busy[o.Slot] = true
		}
	}

	if limit > 0 && uint64(len(busy)) > limit {
		ck.world.failf("%d slots of service %s are being replaced or moved, at most %d: %v",
			len(busy), svc.ID, limit, busy)
	}
}

// visibleToRound reports whether the latest round saw the task as it is now, apart from marking it as moving.
func (ck *checker) visibleToRound(t *cluster.Task) bool {
	return !ck.changedSinceRound(t) || t.Moving && t.StateVersion <= ck.roundIndex
}

// stoppedByMove reports whether a move justifies stopping the task. Its successor must be running, unless the update
// order is stop-first.
func stoppedByMove(after *store.Snapshot, svc *cluster.Service, t *cluster.Task) bool {
	c, ok := store.Get[*cluster.Claim](after, t.SlotClaim())
	if !t.Moving || !ok || c.Owner == t.ID {
		return false
	}
	if u := svc.Spec.UpdateConfig; u != nil && u.Order == swarm.UpdateOrderStopFirst {
		return true
	}

	o := taskOf(after, c.Owner)
	return o == nil || o.Status.State == swarm.TaskStateRunning
}

// unsettledBalance describes a service that could still be spread more evenly, or returns "".
func (w *world) unsettledBalance(snap *store.Snapshot) string {
	for _, p := range w.opts.Planners {
		if p.Name() != "rebalance" {
			continue
		}

		for _, k := range p.AllKeys(snap) {
			env := reconcile.Env{Now: w.leader.store.Now(), NewID: w.newID, Observed: w.leader}
			if plan := p.Plan(snap, k, env); len(plan.Groups) > 0 {
				return fmt.Sprintf("service %s: %s", k, plan.Groups[0].Why)
			}
		}
	}

	for s := range store.List[*cluster.Service](snap) {
		if reason := w.findImbalance(snap, s); reason != "" {
			return reason
		}
	}

	return ""
}

// findImbalance describes a task that could move to a node with at least two fewer replicas, or returns "". It is
// deliberately independent of package placement.
func (w *world) findImbalance(snap *store.Snapshot, s *cluster.Service) string {
	updateDone := s.UpdateStatus == nil ||
		inUpdateState(s, swarm.UpdateStateCompleted, swarm.UpdateStateRollbackCompleted)
	if !s.ShouldRebalance() || !updateDone {
		return ""
	}

	replicas, failed := map[string]int{}, map[string]int{}
	var tasks []*cluster.Task
	for t := range snap.TasksByService(s.ID) {
		switch {
		case t.WantsToRun() && (t.Status.State != swarm.TaskStateRunning || !sameTemplate(s, t) || t.Moving):
			return "" // rebalancing waits for this task
		case t.WantsToRun():
			replicas[t.NodeID]++
			tasks = append(tasks, t)
		case t.Status.State == swarm.TaskStateFailed && time.Since(t.Status.Timestamp) < 10*time.Minute:
			failed[t.NodeID]++
		}
	}

	for _, t := range tasks {
		from, _ := store.Get[*cluster.Node](snap, t.NodeID)
		rp := t.Spec.RestartPolicy
		neverRestarts := rp != nil && rp.Condition == swarm.RestartPolicyConditionNone
		if neverRestarts || len(t.Spec.Placement.Preferences) > 0 || from == nil || !nodeSchedulable(from) {
			continue
		}

		for n := range store.List[*cluster.Node](snap) {
			if replicas[from.ID]-replicas[n.ID] >= 2 && failed[n.ID] < 5 && fitsOnNode(snap, s, t, n) {
				return fmt.Sprintf("node %s has %d tasks of service %s and %s could have more than its %d",
					from.ID, replicas[from.ID], s.ID, n.ID, replicas[n.ID])
			}
		}
	}

	return ""
}
