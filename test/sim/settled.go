package sim

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/volume/homes"
)

// unsettledReason describes one way in which the swarm has not reached its desired state, or returns "".
func (w *world) unsettledReason() string {
	snap := w.snapshot()
	for n := range store.List[*cluster.Node](snap) {
		if w.isDead(n.ID) {
			if n.Status.State != swarm.NodeStateDown {
				return fmt.Sprintf("node %s is dead and %q", n.ID, n.Status.State)
			}

			continue
		}

		if !nodeReady(n) || n.Index == 0 || !n.IngressAddr.IsValid() {
			return fmt.Sprintf("node %s is %q with number %d and address %v",
				n.ID, n.Status.State, n.Index, n.IngressAddr)
		}
	}

	for t := range store.List[*cluster.Task](snap) {
		if reason := w.unsettledTask(snap, t); reason != "" {
			return fmt.Sprintf("task %s of %s.%s (%s, desired %s, node %q, %q): %s",
				t.ID, t.ServiceID, slotName(t), t.Status.State, t.DesiredState, t.NodeID, t.Status.Err, reason)
		}
	}

	for s := range store.List[*cluster.Service](snap) {
		reason := unsettledUpdate(snap, s)
		switch {
		case s.HookWait != nil:
			reason = unsettledHold(s)
		case s.AwaitsPromotion():
			reason = ""
		}
		if reason := cmp.Or(reason, unsettledCanaries(snap, s)); reason != "" {
			return reason
		}

		if s.StartsAfterHooks() || s.RunWaits() {
			continue
		}
		if reason := unsettledMode(snap, s); reason != "" {
			return reason
		}
	}

	for v := range store.List[*cluster.Volume](snap) {
		if v.Moving != nil || len(v.Former) > 0 || len(homes.CopyNodes(v)) != v.Settings.Copies {
			return fmt.Sprintf("volume %+v, moving %+v", v, v.Moving)
		}
	}

	if reason := w.unsettledBalance(snap); reason != "" {
		return reason
	}

	for c := range store.List[*cluster.Claim](snap) {
		if reason := leakReason(snap, c); reason != "" {
			return fmt.Sprintf("claim %s of %s: %s", c.ID, c.Owner, reason)
		}
	}

	return ""
}

// isDead reports whether the node is powered off. After healFaults, that is permanent.
func (w *world) isDead(id string) bool {
	a := w.agents[id]
	return a != nil && !a.alive
}

func (w *world) unsettledTask(snap *store.Snapshot, t *cluster.Task) string {
	if t.Draining() {
		return "it may not be stopped yet"
	}
	if !t.WantsToRun() && !t.Ended() && w.isDead(t.NodeID) {
		return "" // its node cannot stop it
	}

	svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	if !ok {
		return "its service is gone"
	}

	if !t.WantsToRun() {
		if !t.Ended() {
			return "it has not ended"
		}

		return ""
	}

	if t.Status.State == swarm.TaskStateComplete && t.DesiredState == swarm.TaskStateComplete {
		return ""
	}

	if t.Status.State == swarm.TaskStateRunning && t.DesiredState == swarm.TaskStateRunning {
		a := w.agents[t.NodeID]
		if a == nil || !a.alive || a.tasks[t.ID] == nil || !a.tasks[t.ID].running() {
			return "its node does not run it"
		}

		n, _ := store.Get[*cluster.Node](snap, t.NodeID)
		if n.Spec.Availability == swarm.NodeAvailabilityDrain {
			return "its node is drained"
		}
		if !satisfiesTask(n, t) {
			return "its node does not suit it"
		}
		if m := homes.FindMeeting(snap, svc); m != nil && m.Node != t.NodeID {
			return "its companions are elsewhere"
		}

		return ""
	}

	if t.Status.State == swarm.TaskStateNew && strings.HasPrefix(t.Status.Err, "could not find an available IP") {
		return ""
	}

	unschedulable := strings.HasPrefix(t.Status.Err, "no suitable node") || t.Global && t.Status.Err != "" ||
		strings.HasPrefix(t.Status.Err, "waits for room")
	if t.Status.State == swarm.TaskStatePending && unschedulable {
		for n := range store.List[*cluster.Node](snap) {
			if (!t.Global || n.ID == t.NodeID) && fitsOnNode(snap, svc, t, n) {
				return "it fits on node " + n.ID
			}
		}

		return ""
	}

	return "it does not run"
}

// fitsOnNode reports whether the node could run the task. It is deliberately independent of package placement.
func fitsOnNode(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task, n *cluster.Node) bool {
	return fitsWithout(snap, svc, t, n, func(o *cluster.Task) bool { return o.ID == t.Predecessor })
}

// fitsWithout is [fitsOnNode] once some tasks are gone.
func fitsWithout(
	snap *store.Snapshot,
	svc *cluster.Service,
	t *cluster.Task,
	n *cluster.Node,
	isGone func(*cluster.Task) bool,
) bool {
	stays := func(o *cluster.Task) bool { return snap.MayBeRunning(o) && !isGone(o) }
	if !nodeSchedulable(n) {
		return false
	}
	if !satisfiesTask(n, t) || exceedsTotal(snap, t, stays) {
		return false
	}

	var used int64
	var replicas uint64
	gpus := len(n.Description.Resources.GenericResources)
	for o := range snap.TasksByNode(n.ID) {
		if o.Ended() || !isPlaced(o) || isGone(o) {
			continue
		}

		if o.Spec.Resources != nil {
			used += o.Spec.Resources.Reservations.NanoCPUs
			gpus -= len(o.Spec.Resources.Reservations.GenericResources)
		}

		if o.ServiceID == svc.ID && o.WantsToRun() {
			replicas++
		}

		if sharePort(o, t) {
			return false
		}
	}

	if limit := t.Spec.Placement.MaxReplicas; limit > 0 && replicas >= limit {
		return false
	}
	if t.Spec.Resources != nil && len(t.Spec.Resources.Reservations.GenericResources) > gpus {
		return false
	}

	return t.Spec.Resources == nil || used+t.Spec.Resources.Reservations.NanoCPUs <= n.Description.Resources.NanoCPUs
}

// leakReason returns why a claim should have been deleted, or "".
func leakReason(snap *store.Snapshot, c *cluster.Claim) string {
	if c.ReleasedAt != 0 {
		return "it is released and not deleted"
	}

	if t := taskOf(snap, c.Owner); t != nil {
		if strings.HasPrefix(c.ID, "addr/") && t.Ended() {
			return "its task has ended"
		}

		return ""
	}

	if _, ok := store.Get[*cluster.Node](snap, c.Owner); ok {
		return ""
	}
	if _, ok := store.Get[*cluster.Service](snap, c.Owner); ok {
		return ""
	}

	if strings.HasPrefix(c.ID, "slot/") { // deleted with the slot's last task
		for t := range store.List[*cluster.Task](snap) {
			if c.ID == t.SlotClaim() {
				return ""
			}
		}
	}

	return "its owner is gone"
}

// checkSettled checks a settled swarm: replicas agree, no planner wants a change, policies were respected, and nodes
// run no stray containers.
func (w *world) checkSettled() {
	want := snapshotDigest(w.snapshot())
	for _, m := range w.managers {
		m.catchUp()
		if snapshotDigest(m.store.Snapshot()) != want {
			w.failf("%s has records that differ from the log", m.name)
		}
	}

	snap := w.leader.store.Snapshot()
	env := reconcile.Env{Now: w.leader.store.Now(), NewID: w.newID, Observed: w.leader}
	for _, a := range w.sortedAgents() {
		if a.alive {
			w.leader.lastHeard[a.id] = env.Now
		}
	}

	for _, p := range w.opts.Planners {
		for _, k := range p.AllKeys(snap) {
			for _, g := range p.Plan(snap, k, env).Groups {
				w.failf("%s %s plans a settled swarm: %s %v", p.Name(), k, g.Why, g.Changes)
			}
		}
	}

	for s := range store.List[*cluster.Service](snap) {
		for t := range snap.TasksByService(s.ID) {
			rp := t.Spec.RestartPolicy
			if rp != nil && rp.MaxAttempts != nil && t.Attempt > *rp.MaxAttempts {
				w.failf("task %s is attempt %d of at most %d", t.ID, t.Attempt, *rp.MaxAttempts)
			}
		}

		w.checkHistory(snap, s)
	}

	for _, a := range w.sortedAgents() {
		if !a.alive {
			continue
		}

		for _, task := range a.tasks {
			t := taskOf(snap, task.id)
			if task.running() && (t == nil || t.NodeID != a.id || !t.WantsToRun()) {
				w.failf("node %s runs task %s, which it should not", a.id, task.id)
			}
		}

		if a.version == 0 {
			w.failf("node %s never fetched its assignments", a.id)
		}
	}
}
