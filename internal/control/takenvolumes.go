package control

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/visible"
)

// FindWritersAtStart returns a loss for each service of another stack beside which old would write, if it is stopped
// and spec starts it. A stopped service lets a renamed stack take its volume over, but keeps its own mount.
func FindWritersAtStart(
	ctx context.Context,
	snap *store.Snapshot,
	old *cluster.Service,
	spec *swarm.ServiceSpec,
) (found []destructive.Change) {
	if !cluster.IsStopped(&old.Spec) || cluster.IsStopped(spec) {
		return nil
	}

	view := visible.To(ctx)
	for other := range store.List[*cluster.Service](snap) {
		if other.Spec.Labels[cluster.LabelStack] != old.Spec.Labels[cluster.LabelStack] {
			n := describeNeighbor(view, snap, other)
			found = append(found, destructive.CompareStart(&old.Spec, spec, n, old.WasStoppedBefore(other))...)
		}
	}
	return found
}

// checkWritersAtStart judges the losses of [FindWritersAtStart] for the update of a single service.
func checkWritersAtStart(ctx context.Context, snap *store.Snapshot, s, old *cluster.Service) ([]string, error) {
	var caller check.Caller // two copies of a database are refused even to Docker's client
	judged := destructive.Judge(caller, FindWritersAtStart(ctx, snap, old, &s.Spec))

	var warnings []string
	for _, f := range judged {
		warnings = append(warnings, f.Text)
	}

	stack := s.Spec.Labels[cluster.LabelStack]
	return warnings, caller.RefuseDestructive(stack, judged, "If you mean it, deploy the stack with")
}
