package control

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// RebalanceService asks the planner to move the service's tasks until their spread over the nodes stops improving.
// [cluster.Service.Rebalancing] is cleared when it is done.
func (c *Control) RebalanceService(ctx context.Context, ref string) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		s, err := findTarget(ctx, tx.Snapshot, "service", ref, serviceName)
		if err != nil {
			return err
		}
		if ModeName(s.Spec.Mode) != "replicated" {
			return invalidArgument("rebalance can only be used with replicated mode")
		}
		if s.Rebalancing {
			return nil
		}

		s = cluster.ShallowCopy(s)
		s.Rebalancing = true
		tx.Write(store.PutState(s))
		return nil
	})
}
