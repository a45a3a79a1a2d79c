package control

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// SetMaintenance begins or ends a node's maintenance window; see [cluster.Node.MaintenanceUntil].
func (c *Control) SetMaintenance(ctx context.Context, req shoalapi.MaintenanceRequest) error {
	if req.Window < 0 || req.Window > cluster.MaxMaintenance {
		return invalidArgument("invalid maintenance window %s: give up to %s, or 0 to end it",
			req.Window, cluster.MaxMaintenance)
	}

	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		stored, err := findNodeForData(tx.Snapshot, req.Node)
		if err != nil {
			return err
		}

		n := stored.Clone().(*cluster.Node)
		n.MaintenanceUntil = time.Time{}
		if req.Window > 0 {
			n.MaintenanceUntil = m.Store.Now().Add(req.Window)
		}

		tx.Write(store.PutSpec(n))
		return nil
	})
}
