package control

import (
	"context"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/volume/homes"
)

// serviceWarnings tells the user which settings of a service that was just created or updated do less than they say,
// or put its data at risk. old is nil for a new service.
func serviceWarnings(ctx context.Context, snap *store.Snapshot, s, old *cluster.Service) []string {
	view := visible.To(ctx)
	return slices.Concat(policyWarnings(snap, s, old), edgeWarnings(view, snap, s), labelWarnings(s), fieldWarnings(s),
		dataWarnings(view, snap, s, old == nil), homes.Warnings(snap, s), riskWarnings(snap, s, old),
		dnsWarnings(snap, s), addressWarnings(snap, s), olderNodeWarnings(snap, s, old), readingWarnings(s, old),
		tagWarnings(s), canaryWarnings(snap, s, old))
}

// riskWarnings tells what the service's update order and a change of its replicas mean for its data.
func riskWarnings(snap *store.Snapshot, s, old *cluster.Service) (warnings []string) {
	var before uint64
	if old != nil {
		before = old.Replicas()
	}

	for _, risk := range slices.Concat(homes.OrderRisks(snap, s), homes.ScalingRisks(snap, s, before)) {
		warnings = append(warnings, risk.String())
	}

	beginsAutoscaling := cluster.Autoscales(&s.Spec) && (old == nil || !cluster.Autoscales(&old.Spec))
	if beginsAutoscaling && homes.KeepsLowestSlots(snap, s) {
		warnings = append(warnings, fmt.Sprintf("autoscaling %s starts tasks with an empty volume, "+
			"and leaves their data unused when it scales down", s.Spec.Name))
	}

	return warnings
}

// addressWarnings names the labels for single ports that may leave a port open on more addresses than the user meant.
func addressWarnings(snap *store.Snapshot, s *cluster.Service) (warnings []string) {
	publishing, _ := cluster.PortPublishingOf(s.Spec.Labels) // validated with the spec
	used, unused := publishing.PortLabels(endpointSpec(s.Spec).Ports)
	for _, label := range unused {
		warnings = append(warnings, fmt.Sprintf("label %s names no published port of service %s", label, s.Spec.Name))
	}
	if len(used) == 0 {
		return warnings
	}

	for n := range store.List[*cluster.Node](snap) {
		if n.FeatureLevel() < cluster.Level3 {
			return append(warnings, fmt.Sprintf("label %s may be ignored until all nodes are upgraded, such as %s",
				used[0], n.Description.Hostname))
		}
	}

	return warnings
}
