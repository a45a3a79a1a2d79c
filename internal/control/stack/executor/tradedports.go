package executor

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/rollout"
)

// A port usually moves by the order of the changes: one service gives it up, and then another takes it. No such order
// exists if two services swap their ports, or if the one that has the port depends on the one that wants it. Then a
// service gives the port up ahead of its change.

// FreePorts takes a port from a service that is about to give it up, for one of the specs that were refused. It reports
// whether it has written that service. pending holds the changes that have not been made.
func FreePorts(
	ctx context.Context,
	d control.Draft, stack string,
	r *cluster.Rollout,
	pending []*cluster.ServiceChange,
	refused []*swarm.ServiceSpec,
) bool {
	for _, c := range pending {
		s, exists := d.State().StackService(stack, c.Name)
		if !exists || c.Spec == nil || s.Spec.EndpointSpec == nil {
			continue
		}

		isWanted := func(p swarm.PortConfig) bool {
			wantsIt := func(spec *swarm.ServiceSpec) bool { return rollout.Publishes(spec, p) }
			return !wantsIt(c.Spec) && slices.ContainsFunc(refused, wantsIt)
		}
		if !slices.ContainsFunc(s.Spec.EndpointSpec.Ports, isWanted) {
			continue
		}

		// The labels stay, so that the port keeps its restrictions until the nodes have closed it.
		spec := cluster.CloneSpec(&s.Spec)
		spec.EndpointSpec.Ports = slices.DeleteFunc(spec.EndpointSpec.Ports, isWanted)
		early := &cluster.ServiceChange{Name: c.Name, Progress: c.Progress}
		if _, err := WriteService(ctx, d, stack, r, early, *spec, control.Lookups{}); err != nil {
			continue // the caller reports the refusal that has led here
		}

		if r.IsStaged && len(r.Undo) == 0 && c.Progress == cluster.ChangeWaits && c.Before == nil {
			c.Before = rollout.SpecToRestore(s)
		}
		noteAccess(d, c)
		return true
	}
	return false
}
