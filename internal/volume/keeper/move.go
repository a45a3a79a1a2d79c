package keeper

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// maxMoveAttempts is how often a target tries a step. With the backoff, that outlasts a restart of the home's daemon.
const maxMoveAttempts = 25

// receiveMove does the target's part in the current step of a move.
func (r *role) receiveMove() {
	done := r.currentReport().Done
	if done == "" {
		r.received.Store(0)
	}

	err := r.checkNameFree()
	if err != nil || r.Moving.Step == cluster.StepStopping || r.Moving.Step == done {
		r.failMove(err)
		return
	}

	if err := r.fetchImages(); err != nil {
		r.failMove(err)
		return
	}

	for attempt := 1; ; attempt++ {
		err := r.tryStep()
		lasting := isFull(err) || errdefs.IsInvalidArgument(err) || r.Moving.Source != cluster.SourceHome
		if err == nil || lasting || attempt == maxMoveAttempts {
			r.failMove(err)
			return
		}

		r.log.Debug("cannot receive the volume; trying again", "error", err)
		if !sleep(r.ctx, min(minBackoff<<attempt, checkInterval)) {
			return
		}
	}
}

// fetchImages keeps downloads out of the pause, and tasks from stopping for a node that could not start them.
func (r *role) fetchImages() error {
	for _, image := range r.Images {
		if err := r.keeper.cfg.FetchImage(r.ctx, image); err != nil {
			return fmt.Errorf("cannot pull the tasks' image %s: %w", image.Ref, err)
		}
	}
	return nil
}

// failMove ends the move if err is not nil.
func (r *role) failMove(err error) {
	if err != nil && r.ctx.Err() == nil {
		r.updateReport(func(report *cluster.VolumeReport) {
			report.Move, report.MoveErr = r.Moving.ID, errorText(err)
		})
	}
}

// checkNameFree returns an error if the target has a volume of the same name that cannot be put aside.
func (r *role) checkNameFree() error {
	other, err := r.keeper.store.Describe(r.Name)
	if other.Name == "" || r.isHome() {
		return nil
	}
	if r.hasLaterData() {
		return errors.New("the target has later data than the swarm's records know of: see shoal volume adopt --help")
	}
	if name := r.findRunning(other, false); name != "" {
		return fmt.Errorf("the target has another volume %s, which container %s uses", r.Name, name)
	}

	return err
}

func (r *role) tryStep() (err error) {
	if r.Moving.Source == cluster.SourceHome && r.atLastStep() {
		if err := r.pullLast(); err != nil {
			return err
		}
	}

	if err := r.lockCopy(r.ctx); err != nil {
		return err
	}
	defer r.unlockCopy()

	var pause time.Duration
	switch {
	case r.hasFinalCopy(): // the managers may rely on it already
	case r.Moving.Source == cluster.SourceHome:
		pause, err = r.pullForMove()
	case r.Moving.Source == cluster.SourceCopy:
		err = r.finalizeCopy()
	case r.Moving.Source == cluster.SourceBackup:
		err = r.restoreCopy()
	default:
		err = fmt.Errorf("this node cannot fetch data from a %s: upgrade it", r.Moving.Source)
	}
	if isFull(err) { // after other errors, the next attempt builds on the passes so far
		err = errors.Join(err, r.abortPasses(err))
	}
	if err != nil {
		return err
	}

	if err := r.copy.Settle(r.ctx); err != nil {
		return err
	}

	done := cluster.StepCopying
	if r.hasFinalCopy() {
		done = cluster.StepLast
		if err := r.forgetLaterEpochs(); err != nil {
			return err
		}
	}

	r.updateReport(func(report *cluster.VolumeReport) {
		report.Move, report.Done = r.Moving.ID, done
		report.Pause = max(report.Pause, pause)
	})
	return nil
}

func (r *role) hasFinalCopy() bool {
	return r.copy.Version != nil && r.copy.Version.Move == r.Moving.ID
}

// finalVersion marks v as the data with which the next epoch begins.
func (r *role) finalVersion(v treecopy.Version) treecopy.Version {
	v.Move, v.Next = r.Moving.ID, r.Epoch+1
	return v
}

// finalizeCopy prepares a recovery from the last complete copy.
func (r *role) finalizeCopy() error {
	if err := errors.Join(r.copy.Rollback(), r.recycleAside()); err != nil {
		return err
	}
	if r.copy.Version == nil || r.copy.Version.Epoch == 0 {
		return fmt.Errorf("the target has no complete copy of volume %s; old data counts only until it is mounted",
			r.Name)
	}

	return r.copy.Relabel(r.finalVersion(*r.copy.Version))
}

// pullForMove pulls passes while the tasks run, and estimates how long the last step will take.
func (r *role) pullForMove() (pause time.Duration, err error) {
	home, disconnect := r.connect()
	defer disconnect()

	if _, err := r.describe(r.ctx, home, false); err != nil { // give up nothing for a home that does not respond
		return 0, err
	}

	// A copy that the swarm counts on stays whole until the last pass, in case the home dies. Any other takes the
	// passes at once, which shortens the pause.
	err = r.recycleAside()
	if err == nil && r.copy.Version != nil && !r.keepsCopy() {
		err = r.copy.Invalidate()
	}
	if err := errors.Join(err, r.checkRoom(r.ctx, home), r.prepareQuota(r.copy.Dir())); err != nil {
		return 0, err
	}

	return catchUp(func() error {
		_, err := r.pull(r.ctx, home, request{Kind: kindLive})
		return err
	})
}

// pullLast completes the copies of all volumes that the move brings from this home.
func (r *role) pullLast() error {
	var members []*role
	for id, v := range r.keeper.assignments() {
		if v.Home != r.Home || v.Moving == nil || v.Moving.ID != r.Moving.ID {
			continue
		}

		m, err := r.keeper.currentRole(id)
		if err != nil || !m.isTarget() || !m.atLastStep() {
			return errNotReady
		}

		members = append(members, m)
	}

	home, disconnect := r.connect()
	defer disconnect()

	return r.withRound(home, members, func(ctx context.Context, rd *round) error { return rd.copyStopped(ctx) })
}
