package keeper

import (
	"cmp"
	"context"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

// leaseLength returns for how long the home's containers may run after a request that is granted.
func (o orders) leaseLength() time.Duration { return cmp.Or(o.ShortLease, cluster.LeaseDuration) }

// leaseInterval returns the time between two requests.
func (o orders) leaseInterval() time.Duration {
	if o.ShortLease > 0 {
		return time.Second
	}
	return 5 * time.Second
}

// renewLeases extends the time for which the home's containers may run, until ctx is done. Their shims freeze them
// when it is up, so there is nothing to do about a refusal.
func (h *volumeHome) renewLeases(ctx context.Context) {
	for failing := false; ; {
		err := h.renewLease(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			h.state.log.Warn("cannot renew the volume's lease; its containers freeze when that ends", "error", err)
		}

		failing = err != nil
		pause := h.orders.leaseInterval()
		if failing {
			pause = checkInterval
		}

		if wait.Sleep(ctx, pause) != nil {
			return
		}
	}
}

func (h *volumeHome) renewLease(ctx context.Context) error {
	if _, err := h.keeper.findData(h.orders); err != nil {
		return err
	}

	end := time.Now().Add(h.orders.leaseLength())
	if err := h.askManagers(ctx); err != nil {
		return err
	}
	if err := h.keeper.cfg.Engine.LeaseVolume(ctx, h.orders.Name, end); err != nil {
		return err
	}

	h.state.updateReport(func(report *cluster.VolumeReport) {
		report.Lease, report.ShortLease = h.orders.Lease, h.orders.ShortLease
	})
	return nil
}

// askManagers returns an error unless a majority of the managers still lets this node write as the home.
func (h *volumeHome) askManagers(ctx context.Context) error {
	// A request that hangs on a dying manager must leave time for another.
	ctx, cancel := context.WithTimeout(ctx, h.orders.leaseLength()/3)
	defer cancel()

	req := protocol.LeaseRequest{VolumeID: h.orders.ID, Epoch: h.orders.Epoch, Length: h.orders.ShortLease}
	return h.keeper.post(ctx, protocol.PathLease, req)
}
