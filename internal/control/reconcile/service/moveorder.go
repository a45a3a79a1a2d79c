package service

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/volume/homes"
)

// waitsForEntry reports whether a task whose data moves has to run on, because a proxy that moves with it may still
// pass it a request. That request could not wait for the next task, which starts only after the proxy has stopped.
func (b *planBuilder) waitsForEntry(t *cluster.Task) bool {
	if t.Status.State != swarm.TaskStateRunning {
		return false
	}

	return slices.ContainsFunc(listMovingWith(b.snap, t), func(other *cluster.Task) bool {
		svc, exists := store.Get[*cluster.Service](b.snap, other.ServiceID)
		return exists && b.snap.MayBeRunning(other) && intent.MayHaveVisitors(svc, other) && b.isBehind(svc)
	})
}

// isBehind reports whether an entry of the stack may pass requests to the service. Between two entries only a
// dependency shows that. Dependencies have no cycles, so no two services wait for each other.
func (b *planBuilder) isBehind(entry *cluster.Service) bool {
	if entry.ID == b.svc.ID {
		return false
	}

	return !intent.IsEntry(b.stored) || slices.ContainsFunc(entry.Dependencies(), func(d cluster.Dependency) bool {
		target, exists := b.snap.ResolveDependency(entry, d)
		return exists && target.ID == b.svc.ID
	})
}

// listMovingWith returns the tasks that stop for the same planned move as t, which is among them.
func listMovingWith(snap *store.Snapshot, t *cluster.Task) (tasks []*cluster.Task) {
	id := findPlannedMove(snap, t)
	if id == "" {
		return nil
	}

	for other := range snap.TasksByNode(t.NodeID) {
		if findPlannedMove(snap, other) == id {
			tasks = append(tasks, other)
		}
	}
	return tasks
}

// findPlannedMove returns the ID of the move for which the task stops, or "". Restores and recoveries do not count.
func findPlannedMove(snap *store.Snapshot, t *cluster.Task) string {
	for _, name := range homes.Names(t) {
		v, ok := snap.VolumeAt(t.NodeID, name)
		if ok && v.Closed() && v.Moving.Source == cluster.SourceHome && homes.Follows(snap, t) {
			return v.Moving.ID
		}
	}
	return ""
}

// movingWithKeys returns the services that may have waited for the task to stop.
func movingWithKeys(snap *store.Snapshot, t *cluster.Task) (keys []reconcile.Key) {
	for _, other := range listMovingWith(snap, t) {
		keys = append(keys, reconcile.Key(other.ServiceID))
	}
	return keys
}
