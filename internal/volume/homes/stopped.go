package homes

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// IsUpFor is [IsUp] for the node's task or volume of that ID. A stopped daemon is not waited for under a lease.
func IsUpFor(snap *store.Snapshot, nodeID, id string) bool {
	n, ok := store.Get[*cluster.Node](snap, nodeID)
	return ok && !n.IsDownFor(id)
}

// IsStopped reports whether the node's daemon was stopped cleanly and is still waited for.
func IsStopped(snap *store.Snapshot, nodeID string) bool {
	n, ok := store.Get[*cluster.Node](snap, nodeID)
	return ok && n.IsStopped()
}
