package keeper

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// maxMoveAttempts is how often a target tries a step. With the backoff, that outlasts a restart of the home's daemon.
const maxMoveAttempts = 25

// moveTarget does the part of a move's target in one step of the move. The Moving of its orders is never nil.
type moveTarget struct {
	keeper  *Keeper
	state   *volumeState
	orders  orders
	oldData *oldData
	puller  *puller

	images []protocol.Image // those of the tasks when the step began
}

func newMoveTarget(a *assignment, images []protocol.Image) *moveTarget {
	return &moveTarget{
		keeper:  a.keeper,
		state:   a.state,
		orders:  a.orders,
		oldData: a.oldData,
		puller:  newPuller(a),
		images:  images,
	}
}

// receiveStep does what the step asks of the target, and reports it as done. An error ends the move.
func (t *moveTarget) receiveStep(ctx context.Context) error {
	move, done := t.orders.Moving, t.state.currentReport().Done
	if t.state.currentReport().MoveErr != "" { // the managers are about to end the move
		return nil
	}
	if done == "" {
		t.state.received.Store(0)
	}

	if err := t.checkNameFree(ctx); err != nil {
		return err
	}
	if move.Source == cluster.SourceTarget {
		return t.adoptLocalData()
	}

	usesOwnDisk, err := t.keeper.judgeOwnDisk(t.orders)
	if err != nil {
		return err
	}
	if done == cluster.StepLast {
		if err := t.checkFinalCopy(ctx, usesOwnDisk); err != nil {
			return err
		}
	}
	if move.Step == cluster.StepStopping || move.Step == done {
		return nil
	}
	if err := t.fetchImages(ctx, t.images); err != nil {
		return err
	}

	for attempt := 1; ; attempt++ {
		err := t.tryStep(ctx, *move)
		lasting := isFull(err) || errdefs.IsInvalidArgument(err) || move.Source != cluster.SourceHome
		if errors.Is(err, treecopy.ErrBusy) { // other passes end, however long they take
			attempt = min(attempt, maxMoveAttempts-1)
		}
		if err == nil || lasting || attempt == maxMoveAttempts {
			return err
		}

		t.state.log.Debug("cannot receive the volume; trying again", "error", err)
		if err := wait.Sleep(ctx, min(minBackoff<<attempt, checkInterval)); err != nil {
			return err
		}
	}
}

// checkFinalCopy returns an error if the data that the target has reported as final is gone, as after a boot without
// its disk. A recovery waits for a lease to run out, so there is time for that.
func (t *moveTarget) checkFinalCopy(ctx context.Context, usesOwnDisk bool) error {
	if err := t.state.lockCopy(ctx); err != nil {
		return err
	}
	defer t.state.unlockCopy(t.orders)

	if !t.puller.hasFinalCopy() {
		return fmt.Errorf("the target has lost its replica of volume %s: see whether its disk is mounted",
			t.orders.Name)
	}
	if t.state.copy.Version.IsForOwnDisk != usesOwnDisk {
		return fmt.Errorf("a disk for volume %s was mounted or unmounted meanwhile: try again", t.orders.Name)
	}
	return nil
}

// checkNameFree returns an error if the target has a volume of the same name that cannot be put aside.
func (t *moveTarget) checkNameFree(ctx context.Context) error {
	other, err := t.keeper.store.Describe(t.orders.Name)
	if other.Name == "" || t.orders.isHome() {
		return nil
	}
	if t.keeper.hasLaterData(t.orders) {
		return errors.New("the target has newer data than the cluster state knows of: see shoal volume adopt --help")
	}
	if name := t.keeper.findRunning(ctx, other, false); name != "" {
		return fmt.Errorf("the target has another volume %s, which container %s uses", t.orders.Name, name)
	}

	return err
}

// fetchImages keeps downloads out of the pause, and tasks from stopping for a node that could not start them.
func (t *moveTarget) fetchImages(ctx context.Context, images []protocol.Image) error {
	for _, image := range images {
		if err := t.keeper.cfg.FetchImage(ctx, image); err != nil {
			return fmt.Errorf("cannot pull the tasks' image %s: %w", image.Ref, err)
		}
	}
	return nil
}

// tryStep makes one attempt to fill the copy from the move's source, and reports how far that has got.
func (t *moveTarget) tryStep(ctx context.Context, move moveOrders) error {
	if move.Source == cluster.SourceHome && move.Step == cluster.StepLast {
		if err := t.pullLast(ctx, move.ID); err != nil { // it locks the copies of the companions too
			return err
		}
	}

	if err := t.state.lockCopy(ctx); err != nil {
		return err
	}
	defer t.state.unlockCopy(t.orders)

	pause, err := t.fillCopy(ctx, move)
	if isFull(err) { // after other errors, the next attempt builds on the passes so far
		abortErr := t.state.abortPasses(err)
		return errors.Join(err, abortErr)
	}
	if err != nil {
		return err
	}

	if err := t.state.copy.Settle(ctx); err != nil {
		return err
	}
	if err := t.prepareOwnDisk(ctx); err != nil {
		return err
	}

	done := cluster.StepCopying
	if t.puller.hasFinalCopy() {
		done = cluster.StepLast
		if err := t.state.forgetLaterEpochs(t.orders.Epoch); err != nil {
			return err
		}
	}

	t.state.updateReport(func(report *cluster.VolumeReport) {
		report.Move, report.Done = move.ID, done
		report.Pause = max(report.Pause, pause)
	})
	return nil
}

// fillCopy brings the move's data into the locked copy, and estimates how long the last step will take. A recovery and
// a restore have a final copy at once.
func (t *moveTarget) fillCopy(ctx context.Context, move moveOrders) (pause time.Duration, err error) {
	switch {
	case t.puller.hasFinalCopy():
		return 0, nil
	case move.Source == cluster.SourceHome:
		return t.pullRunning(ctx)
	case move.Source == cluster.SourceCopy:
		return 0, t.finalizeCopy()
	case move.Source == cluster.SourceBackup:
		return 0, t.restoreCopy(ctx, move.Backup)
	case move.Source == cluster.SourceCheckpoint:
		return 0, t.restoreCheckpoint(ctx, move.Checkpoint)
	case move.Source == cluster.SourceAside:
		return 0, t.restoreAside(ctx, move.AsideEpoch)
	case move.Source == cluster.SourceEmpty:
		return 0, t.restoreNothing()
	}

	return 0, fmt.Errorf("this node cannot fetch data from a %s: upgrade it", move.Source)
}

// pullRunning pulls passes while the tasks run, and returns how long the last of them took.
func (t *moveTarget) pullRunning(ctx context.Context) (time.Duration, error) {
	conn, disconnect := t.puller.connect(ctx)
	defer disconnect()

	if _, err := t.puller.describe(ctx, conn, false); err != nil { // give up nothing for a home that does not respond
		return 0, err
	}

	// Room and quota are checked even after a failure, since their errors end the move without further attempts.
	prepareErr := t.prepareCopy()
	roomErr := t.puller.checkRoom(ctx, conn)
	quotaErr := t.state.prepareQuota(t.state.copy.Dir())
	if err := errors.Join(prepareErr, roomErr, quotaErr); err != nil {
		return 0, err
	}

	return catchUp(func() error {
		_, err := t.puller.pull(ctx, conn, request{Kind: kindLive})
		return err
	})
}

// prepareCopy readies the locked copy for the passes of a move. A holder's copy stays whole until the last pass, in
// case the home dies. Any other takes the passes at once, which shortens the pause.
func (t *moveTarget) prepareCopy() error {
	if err := t.oldData.reuseAsCopy(); err != nil {
		return err
	}
	if t.state.copy.Version == nil || t.orders.isHolder() {
		return nil
	}

	return t.state.copy.Invalidate()
}

// pullLast makes the copies of all volumes final that the move brings from this home.
func (t *moveTarget) pullLast(ctx context.Context, moveID string) error {
	var members []*puller
	for id, v := range t.keeper.latestRecords() {
		if v.Home != t.orders.Home || v.Moving == nil || v.Moving.ID != moveID {
			continue
		}

		a, err := t.keeper.currentAssignment(id)
		if err != nil || a.target == nil || !a.orders.atLastStep() {
			return errNotReady
		}

		members = append(members, a.target.puller)
	}

	conn, disconnect := t.puller.connect(ctx)
	defer disconnect()

	return withRound(ctx, conn, members, func(ctx context.Context, rd *round) error { return rd.copyStopped(ctx) })
}

// finalizeCopy prepares a recovery: it marks the last complete version of the locked copy as final.
func (t *moveTarget) finalizeCopy() error {
	// Neither depends on the other: the first is for a node that has a copy, the second for one that has none.
	rollbackErr := t.state.copy.Rollback()
	reuseErr := t.oldData.reuseAsCopy()
	if err := errors.Join(rollbackErr, reuseErr); err != nil {
		return err
	}

	v := t.state.copy.Version
	if v == nil || v.Epoch == 0 {
		return fmt.Errorf("the target has no complete replica of volume %s; old data counts only until it is mounted",
			t.orders.Name)
	}

	return t.state.copy.Relabel(t.orders.finalVersion(*v))
}
