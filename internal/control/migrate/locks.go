package migrate

import (
	"iter"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

// storeLocks turns what version 0.7.0 has remembered of removed checks into locks. A live check needs no record.
func storeLocks(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return func(yield func(cluster.Object) bool) {
		for _, record := range exposure.ConvertEarlierRecords(snap) {
			if _, isStored := store.Get[*cluster.Locks](snap, record.ID); !isStored && !yield(record) {
				return
			}
		}
	}
}

// forgetFormerServices follows storeLocks.
func forgetFormerServices(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return editAll(snap, func(stack *cluster.Stack) bool {
		hadAny := len(stack.Former)+len(stack.LoopbackPorts) > 0
		stack.Former, stack.LoopbackPorts = nil, nil
		return hadAny
	})
}

// forgetRemovedGuards follows storeLocks.
func forgetRemovedGuards(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return editAll(snap, func(edge *cluster.Edge) bool {
		hadAny := len(edge.RemovedGuards) > 0
		edge.RemovedGuards = nil
		return hadAny
	})
}
