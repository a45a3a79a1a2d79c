package control

import (
	"cmp"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

// settleAccessLog fills in the mode of the access log if spec has none: a new edge logs all requests, and an existing
// one keeps its mode. That default is a hint. A user who asks for more of the log raises the swarm's level.
func settleAccessLog(tx *store.Tx, spec *cluster.EdgeSpec) error {
	var old cluster.EdgeSpec
	if e, exists := store.Get[*cluster.Edge](tx.Snapshot, cluster.SingletonID); exists {
		old = e.Spec
	} else if tx.ManagersSupport(cluster.Level4) {
		old.AccessLog = httproute.LogAll
	}

	spec.AccessLog = cmp.Or(spec.AccessLog, old.AccessLog)
	switch {
	case spec.AccessLog != old.AccessLog && spec.AccessLog != httproute.LogOff:
		return tx.RequireLevel(cluster.Level4, "--access-log")
	case spec.LogAddresses && !old.LogAddresses:
		return tx.RequireLevel(cluster.Level4, "--log-addresses")
	case !tx.ManagersSupport(cluster.Level4):
		spec.AccessLog = "" // it is off
	}
	return nil
}
