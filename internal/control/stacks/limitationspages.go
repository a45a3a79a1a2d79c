package stacks

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// uncheckedPagesNote says what "live" means for a site without a health check. It is no limitation, because the
// managers cannot see an image's own check, and most stacks would have the list. See ADR 148.
const uncheckedPagesNote = "Without a health check, a release of %s is live once it listens, even if every page " +
	"fails. Add a healthcheck that loads a page."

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
		if s.WantsEdge() || isProxied(snap, s) || slices.ContainsFunc(cluster.PublishedTargets(spec), mayServePages) {
			names = addSorted(names, spec.Name)
		}
	}
	return names
}

// isProxied reports whether a proxy finds the containers of s on the Docker socket.
func isProxied(snap *store.Snapshot, s *cluster.Service) bool {
	return len(status.FindProxiedPorts(snap, store.List[*cluster.Service](snap), &s.Spec)) > 0
}
