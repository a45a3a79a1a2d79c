package keeper

import (
	"context"
	"errors"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

// assignment is a node's work for one volume under one set of orders.
type assignment struct {
	keeper *Keeper
	state  *volumeState
	orders orders

	// lifetime is canceled when the orders change or the keeper stops.
	lifetime context.Context
	cancel   context.CancelFunc

	oldData *oldData
	home    *volumeHome  // nil unless the node is the home
	backups *backupMaker // nil unless the home makes backups, which it does not during a move
	target  *moveTarget  // nil unless the node is the target of a move
	holder  *copyHolder  // nil unless the node holds a copy, and while it is the target

	problem error // why the disk does not agree with the orders; guarded by Keeper.mu
}

// newAssignment returns the assignment for a record. It does not keep the record, which grows stale: its parts get
// the orders, and each is handed by name what else it may rely on.
func newAssignment(ctx context.Context, k *Keeper, state *volumeState, record protocol.Volume) *assignment {
	o := ordersFor(k.cfg.NodeID, record)
	lifetime, cancel := context.WithCancel(ctx)
	a := &assignment{
		keeper:   k,
		state:    state,
		orders:   o,
		lifetime: lifetime,
		cancel:   cancel,
		problem:  errNotReady,
	}

	a.oldData = newOldData(a, record.Former)
	if o.isHome() {
		a.home = newVolumeHome(a)
	}

	switch {
	case o.isTarget():
		a.target = newMoveTarget(a, record.Images)
	case o.isHolder():
		a.holder = newCopyHolder(a)
	case o.isHome() && o.Moving == nil && o.Settings.Backup.Place != "":
		a.backups = newBackupMaker(a, record.BackupStateWith)
	}

	return a
}

// runAssignments runs one assignment after the other, until the node has no part in the volume. The next begins only
// when all work of the one before has ended.
func (k *Keeper) runAssignments(ctx context.Context, state *volumeState) {
	for a := k.nextAssignment(ctx, state); a != nil; a = k.nextAssignment(ctx, state) {
		a.run()
	}
}

// nextAssignment returns the assignment for the volume's latest record. If there is none, it forgets the volume.
func (k *Keeper) nextAssignment(ctx context.Context, state *volumeState) *assignment {
	k.mu.Lock()
	defer k.mu.Unlock()

	record, ok := k.records[state.id]
	if !ok || ctx.Err() != nil {
		delete(k.volumes, state.id)
		wait.Wake(k.reassigned)
		return nil
	}

	state.assignment = newAssignment(ctx, k, state, record)
	return state.assignment
}

// run keeps the disk in line with the orders until they change. The first time that it is, the other work begins.
func (a *assignment) run() {
	ctx := a.lifetime

	// The lease ends last: a backup can take longer to clean up than a lease lasts.
	var leasing, working sync.WaitGroup
	leaseCtx, endLease := context.WithCancel(context.WithoutCancel(ctx))
	defer leasing.Wait()
	defer endLease()
	defer working.Wait()

	started := false
	backoff := wait.NewBackoff(minBackoff, checkInterval)
	for {
		err := a.reconcile(ctx)
		switch dataStays := a.home != nil && a.orders.Moving == nil; {
		case isFull(err) && !dataStays:
			freeErr := a.state.freeSpace()
			err = errors.Join(err, freeErr)
		case !started && dataStays:
			a.state.reserveSpace()
		}

		a.setProblem(ctx, err)
		if err == nil && !started {
			started = true
			working.Go(func() { a.work(ctx) })
			if a.home != nil && a.orders.Lease != "" {
				leasing.Go(func() { a.home.renewLeases(leaseCtx) })
			}
		}

		pause := backoff.NextBackOff()
		mayRest := err == nil && pause == checkInterval && a.isAtRest()
		if wait.Sleep(ctx, pause) != nil {
			return
		}

		if mayRest && a.rest(ctx) != nil {
			return
		}
	}
}

// rest extends a pause of checkInterval to restInterval, while the volume is at rest. A start checks the volume's disk
// itself, and ends the rest.
func (a *assignment) rest(ctx context.Context) error {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()

	for rested := checkInterval; rested < restInterval && a.isAtRest(); rested += checkInterval {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return ctx.Err()
}

// isAtRest reports whether the volume stays here, and only containers that do not run have it, as in a sleeping stack.
func (a *assignment) isAtRest() bool {
	return a.home != nil && a.orders.Moving == nil && a.keeper.store.IsOnlyOfStopped(a.orders.Name)
}

// work does the lengthy part of the assignment, if it has one.
func (a *assignment) work(ctx context.Context) {
	if a.home != nil {
		a.home.discardFailedRestore(ctx)
	}

	switch {
	case a.target != nil:
		if err := a.target.receiveStep(ctx); err != nil {
			a.failMove(ctx, err)
		}
	case a.holder != nil:
		var fetching sync.WaitGroup
		defer fetching.Wait()

		fetching.Go(func() { a.holder.keepImages(ctx) })
		a.holder.keepCopy(ctx)
	case a.backups != nil:
		a.backups.keepSchedule(ctx)
	}
}

// reconcile makes the volume of that name on this node what the orders say, and reports the outcome.
func (a *assignment) reconcile(ctx context.Context) error {
	if err := a.oldData.putAside(ctx); err != nil {
		// A folder that is a mount point cannot be put aside, so a move to this node would wait for ever.
		if disk, _ := a.keeper.store.FindOwnDisk(a.orders.Name); a.target != nil && disk.IsWholeFolder {
			a.failMove(ctx, refuseOwnDisk(a.orders.Name, disk))
		}
		return err
	}

	var local volume.Info
	var claimErr error
	if a.home != nil {
		local, claimErr = a.home.claimData(ctx)
	}

	a.logVanished(claimErr)
	a.reportLaterHome(ctx, claimErr)
	if claimErr != nil && !errors.Is(claimErr, errMissing) {
		return claimErr
	}

	aside := a.oldData.expireAndDescribe(ctx)
	if err := ctx.Err(); err != nil { // the orders have changed meanwhile
		return err
	}

	isObstructed := a.checkObstacles(ctx)
	a.state.updateReport(func(report *cluster.VolumeReport) {
		dropEarlierOutcomes(report, a.orders)
		report.Epoch = a.orders.Epoch
		report.Missing = errors.Is(claimErr, errMissing)
		report.Vanished = errors.Is(claimErr, errVanished)
		report.External = local.External
		report.Aside = aside
		report.IsObstructed = isObstructed
	})

	if move := a.orders.Moving; a.home != nil && move != nil && move.Source != cluster.SourceCopy {
		if err := a.home.checkOnlyTasks(ctx, local); err != nil {
			a.failMove(ctx, err)
		}
	}

	return nil
}

// logVanished logs why the home's data counts as vanished, unless that is reported already.
func (a *assignment) logVanished(claimErr error) {
	if errors.Is(claimErr, errVanished) && !a.state.currentReport().Vanished {
		a.state.log.Warn("the volume has vanished", "error", claimErr)
	}
}

// dropEarlierOutcomes clears what a report says about a lease, a move or a copy that the orders no longer have.
func dropEarlierOutcomes(report *cluster.VolumeReport, o orders) {
	if report.Epoch != o.Epoch || report.Lease != o.Lease {
		report.Lease, report.ShortLease = "", 0
	}
	if o.Moving == nil || report.Move != o.Moving.ID {
		report.Move, report.Done, report.Pause, report.MoveErr = "", "", 0, ""
	}
	if !o.isHolder() {
		report.CopyErr, report.DiskFault = "", false
	}
}

// failMove reports an error, upon which the managers end the move. Work that was only canceled has not failed.
func (a *assignment) failMove(ctx context.Context, cause error) {
	if ctx.Err() != nil {
		return
	}

	a.state.updateReport(func(report *cluster.VolumeReport) {
		report.Move, report.MoveErr = a.orders.Moving.ID, errorText(cause)
	})
}

// setProblem stores the outcome of reconcile, and logs an error that does not just repeat the last.
func (a *assignment) setProblem(ctx context.Context, err error) {
	a.keeper.mu.Lock()
	defer a.keeper.mu.Unlock()

	if err != nil && ctx.Err() == nil && errorText(err) != errorText(a.problem) {
		a.state.log.Warn("cannot bring the volume in line with its record", "error", err)
	}

	a.problem = err
}
