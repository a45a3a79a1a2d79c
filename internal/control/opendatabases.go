package control

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

// FindOpenDatabases returns the databases' ports that a spec publishes to everybody, without an allowlist. The
// allowlist "any" counts, because it shows that the user means it.
func FindOpenDatabases(snap *store.Snapshot, spec *swarm.ServiceSpec) []swarm.PortConfig {
	return slices.DeleteFunc(slices.Clone(cluster.PortsOf(spec)), func(p swarm.PortConfig) bool {
		published := exposure.RangeOf(p)
		return cluster.DatabasePorts[p.TargetPort] == "" || published.Protocol != "tcp" ||
			exposure.HasLabelFor(spec, cluster.LabelPublishFrom, published) ||
			!exposure.ReachOf(snap, spec, p).IsEverybody()
	})
}

// OpenDatabaseWarnings returns a warning for each result of [FindOpenDatabases].
func OpenDatabaseWarnings(snap *store.Snapshot, s *cluster.Service) (warnings []string) {
	for _, p := range FindOpenDatabases(snap, &s.Spec) {
		where := " who reaches a node, as through a cloud's NAT or load balancer"
		if exposure.ReachOf(snap, &s.Spec, p) == exposure.EverybodyInPublic {
			where = ", on a public address"
		}
		warnings = append(warnings, fmt.Sprintf("%s publishes %s's port %d to anyone%s: remove the port, or list its "+
			"clients in the label %s", s.Spec.Name, cluster.DatabasePorts[p.TargetPort], p.TargetPort, where,
			cluster.LabelPublishFrom))
	}
	return slices.Compact(warnings)
}
