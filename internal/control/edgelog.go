package control

import (
	"cmp"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

// settleAccessLog fills in the mode of the access log if spec has none: a new edge logs all requests, and an existing
// one keeps its mode.
func settleAccessLog(snap *store.Snapshot, spec *cluster.EdgeSpec) {
	mode := httproute.LogAll
	if e, exists := store.Get[*cluster.Edge](snap, cluster.SingletonID); exists {
		mode = e.Spec.AccessLog
	}
	spec.AccessLog = cmp.Or(spec.AccessLog, mode)
}
