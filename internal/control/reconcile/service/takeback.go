package service

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// reportWindow is how long a node that has returned may take to report what happened while it was down.
const reportWindow = 10 * time.Second

// TakeBackTasks returns the groups that restore the stranded tasks of a returning node; see
// [store.Snapshot.IsStranded]. They should commit just before the node is marked ready, since it is then told to stop
// the remaining ones. This is the only case in which a desired state moves backwards.
func TakeBackTasks(snap *store.Snapshot, n *cluster.Node, env reconcile.Env) []store.Group {
	if n.Spec.Availability == swarm.NodeAvailabilityDrain {
		return nil
	}

	var groups []store.Group
	seen := map[string]bool{}
	for t := range snap.TasksByNode(n.ID) {
		svc, ok := store.Get[*cluster.Service](snap, t.ServiceID)
		if !ok || seen[svc.ID] || !snap.IsStranded(t) {
			continue
		}

		seen[svc.ID] = true
		b, _ := newPlanBuilder(snap, svc, env)
		active, _ := b.loadSlots()
		for _, s := range active {
			b.takeBackSlot(s, n)
		}

		groups = append(groups, b.plan.Groups...)
	}

	return groups
}

// takeBackSlot returns the slot to its stranded task on the node, if that is up to date and may stay there.
func (b *planBuilder) takeBackSlot(s *slot, n *cluster.Node) {
	if hasOverlap(s) {
		return // a stand-in is serving
	}
	if s.current.IsCanary() {
		return // its canary phase may have begun again
	}

	if b.isIdleJob() || b.svc.Spec.Mode.ReplicatedJob != nil && !s.current.WantsToRun() {
		return // the run, or the slot, already counts as over
	}

	for _, old := range s.tasks {
		if old.NodeID != n.ID || !b.snap.IsStranded(old) {
			continue
		}

		t := cluster.ShallowCopy(old)
		t.DesiredState = b.targetState()
		t.Released = false
		t.Moving = false
		t.StartAt = b.env.Now // see endedWhileStranded
		if b.isOutdated(t) || b.yieldsToHook(t) || !b.meetsConstraints(t.Spec.Placement, n) {
			continue
		}

		changes := []store.Change{store.PutSpec(t), b.claimChange(s, t)}
		if s.current != old {
			changes = append(changes, desiredStateChange(s.current, swarm.TaskStateRemove))
		}

		b.addGroup(s.String()+" takes back its running task", changes...)
		return
	}
}

// endedWhileStranded reports whether a terminated task was taken back in vain, as after a reboot of its node. Only a
// task that was taken back was running before its StartAt.
func endedWhileStranded(t *cluster.Task) bool {
	takenBack := !t.RunningAt.IsZero() && t.RunningAt.Before(t.StartAt)
	return takenBack && t.EndedAt.Before(t.StartAt.Add(reportWindow))
}
