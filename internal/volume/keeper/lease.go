package keeper

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

const leaseInterval = 5 * time.Second

// renewLeases extends the time for which the home's containers may run, until ctx is done. Their shims freeze them
// when it is up, so there is nothing to do about a refusal.
func (r *role) renewLeases(ctx context.Context) {
	for failing := false; ; {
		err := r.renewLease(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			r.log.Warn("cannot renew the volume's lease; its containers freeze when that ends", "error", err)
		}

		failing = err != nil
		pause := leaseInterval
		if failing {
			pause = checkInterval
		}

		if !sleep(ctx, pause) {
			return
		}
	}
}

func (r *role) renewLease(ctx context.Context) error {
	if _, err := r.data(); err != nil {
		return err
	}

	end := time.Now().Add(cluster.LeaseDuration)
	req := protocol.LeaseRequest{VolumeID: r.ID, Epoch: r.Epoch}
	if err := r.keeper.post(ctx, protocol.PathLease, req); err != nil {
		return err
	}
	if err := r.keeper.cfg.Engine.LeaseVolume(ctx, r.Name, end); err != nil {
		return err
	}

	r.updateReport(func(report *cluster.VolumeReport) { report.Lease = r.Lease })
	return nil
}
