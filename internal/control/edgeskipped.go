package control

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// skipServices takes the services that new settings add to [cluster.EdgeSpec.Skipped] off the edge. It keeps those
// that the stored settings have, so that a request without the list opens nothing.
func skipServices(tx *store.Tx, settings *cluster.EdgeSpec) error {
	skipped := slices.Clone(tx.EdgeSettings().Skipped)
	for _, name := range settings.Skipped {
		if slices.Contains(skipped, name) {
			continue
		}

		old, exists := tx.ServiceByName(name)
		if !exists {
			return invalidArgument("cannot skip service %.70q, which does not exist: see 'shoal service ls'", name)
		}
		if value, isSet := old.Spec.Labels[labels.Edge]; isSet && old.WantsEdge() {
			return invalidArgument("cannot skip service %s, which has the label %s=%s: remove that label first",
				name, labels.Edge, value)
		}

		// A failed update returns to the previous spec without a request.
		s := old.Clone().(*cluster.Service)
		hideFromEdge(&s.Spec)
		if s.PreviousSpec != nil {
			hideFromEdge(s.PreviousSpec)
		}

		tx.Write(store.PutSpec(s))
		skipped = append(skipped, name)
	}

	settings.Skipped = skipped
	return nil
}

// HideIfSkipped gives a spec the label shoal.edge=false if an admin has kept the service off the edge. Its files lack
// that label, so the next deploy would otherwise publish it.
func HideIfSkipped(snap *store.Snapshot, spec *swarm.ServiceSpec) {
	if slices.Contains(snap.EdgeSettings().Skipped, spec.Name) {
		hideFromEdge(spec)
	}
}

// hideFromEdge sets shoal.edge=false on a spec with routes, unless it has that label. It does not change the old map.
func hideFromEdge(spec *swarm.ServiceSpec) {
	if _, isSet := spec.Labels[labels.Edge]; !isSet && labels.WantEdge(spec.Labels) {
		spec.Labels = maps.Clone(spec.Labels)
		spec.Labels[labels.Edge] = "false"
	}
}
