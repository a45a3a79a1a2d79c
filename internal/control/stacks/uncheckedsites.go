package stacks

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// listUncheckedSites returns the names of the stack's services that get visitors, and are judged only by their ports.
// Those whose ports are not checked either have a limitation.
func listUncheckedSites(snap *store.Snapshot, stack string) (names []string) {
	for _, s := range snap.StackServices(stack) {
		spec := &s.Spec
		isPortChecked := cluster.IsComposeMode(spec.Labels) && cluster.WaitsForPorts(spec.Labels)
		if !isPortChecked || status.HasHealthCheck(&s.Service) || cluster.IsJob(spec) || isScaledToZero(spec) {
			continue
		}

		mayServePages := func(port uint16) bool { return !cluster.IsDatabasePort(port) }
		if s.WantsEdge() || slices.ContainsFunc(cluster.PublishedTargets(spec), mayServePages) {
			names = addSorted(names, spec.Name)
		}
	}
	return names
}
