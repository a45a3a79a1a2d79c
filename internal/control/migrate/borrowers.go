package migrate

import (
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
)

// recordBorrowers lets the routers that use another stack's load balancer go on doing so, with unchanged files.
func recordBorrowers(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return editAll(snap, func(edge *cluster.Edge) bool {
		had := edge.Borrowers
		edge.Borrowers = routes.ListOldBorrowers(snap)
		return !slices.Equal(had, edge.Borrowers)
	})
}
