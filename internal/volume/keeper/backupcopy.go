package keeper

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// backupMoment describes the data that a backup reads.
type backupMoment struct {
	version treecopy.Version // its time is the machine's
	savedAt time.Time        // the same moment in swarm time
	mark    cluster.DataMark
	// request is the count of the volume's backup requests before that moment.
	request uint64
}

// beginMoment returns what the record says before the data is read. So the mark never names a migration that the saved
// data lacks, and no request is answered with older data.
func (b *backupMaker) beginMoment() backupMoment {
	record := b.keeper.latestRecords()[b.orders.ID]
	return backupMoment{mark: record.Mark, request: record.BackupRequests.Count}
}

// pinData returns the directory of the home's data, which stays until unpin is called.
func (b *backupMaker) pinData() (dir string, unpin func(), err error) {
	local, err := b.keeper.findData(b.orders)
	if err != nil {
		return "", nil, err
	}
	if local.External {
		return "", nil, fmt.Errorf("volume %s mounts another file system", b.orders.Name)
	}

	unpin, err = b.keeper.store.Pin(local, "a backup")
	return local.Dir, unpin, err
}

// readData calls read with the home's data for a backup. Unless that is live, it is a copy of one moment, which is
// removed afterwards. begun is the result of [backupMaker.beginMoment].
func (b *backupMaker) readData(
	ctx context.Context, begun backupMoment, read func(dir string, m backupMoment) error,
) (err error) {
	dir, unpin, err := b.pinData()
	if err != nil {
		return err
	}
	defer unpin()

	if b.orders.Settings.Backup.Live {
		b.updateBackupState(func(s *cluster.BackupState) { s.Froze, s.MaxSize = 0, 0 })
		begun.savedAt = b.keeper.cfg.Now().UTC()
		begun.version = treecopy.Version{At: time.Now(), Size: b.home.measure(ctx)}
		return read(dir, begun)
	}

	if err := b.state.lockCopy(ctx); err != nil {
		return err
	}
	defer b.state.unlockCopy(b.orders)
	defer func() {
		removeErr := b.removeCopy()
		err = errors.Join(err, removeErr)
	}()

	if ready := b.copied.Load(); ready == nil || ready.request < begun.request {
		err = b.makeCopy(ctx, b.newCopy(dir, begun))
	}
	if isFull(err) || errors.Is(err, errFreezeTooShort) {
		return fmt.Errorf("%w; --live backs up without a copy, but is not safe for a database's files",
			explainLackOfRoom(err))
	}
	if err != nil {
		return err
	}

	if err := b.state.copy.Settle(ctx); err != nil {
		return err
	}

	return read(b.state.copy.Dir(), *b.copied.Load())
}

// removeCopy removes the locked copy.
func (b *backupMaker) removeCopy() error {
	b.copied.Store(nil)
	return b.state.removeCopy()
}

// discardUnsavedCopy removes the copy that a companion has made for the volume, if there is one.
func (b *backupMaker) discardUnsavedCopy(ctx context.Context) {
	// A companion that is still copying stops when the assignment ends.
	_ = b.state.copyMu.lock(context.WithoutCancel(ctx))
	defer b.state.copyMu.unlock()

	if b.copied.Load() == nil {
		return
	}
	if err := b.removeCopy(); err != nil {
		b.state.log.Warn("cannot delete the copy for a backup", "error", err)
	}
}

// backupCopy is the locked copy of a volume, while it is filled for a backup.
type backupCopy struct {
	localCopy
	maker  *backupMaker
	moment backupMoment
}

// newCopy returns the copy of the data in dir.
func (b *backupMaker) newCopy(dir string, moment backupMoment) *backupCopy {
	source := treecopy.Source{Dir: dir, IndexDir: filepath.Join(b.state.indexDir(), b.orders.Home)}
	return &backupCopy{localCopy{state: b.state, original: b.orders, source: source}, b, moment}
}

// makeCopy fills the volume's copy, and in the same freeze those of its companions: a database with its log in a second
// volume cannot start from backups of two moments. If they lack the room or the time for that, it copies the volume
// alone, since separate backups are better than none. The backup status then says so.
func (b *backupMaker) makeCopy(ctx context.Context, own *backupCopy) error {
	if companions := b.listCompanions(); len(companions) > 0 {
		err := b.copyWith(ctx, own, companions)
		if err == nil || ctx.Err() != nil {
			return err
		}

		b.state.log.Warn("cannot back up the volume at one moment with the others of its tasks", "error", err)
		if err := b.removeCopy(); err != nil {
			return err
		}
		if err := b.state.openCopy(); err != nil {
			return err
		}
	}

	return b.keeper.fillBackupCopies(ctx, []*backupCopy{own})
}

// listCompanions returns the makers of the other volumes that are saved at the same moment.
func (b *backupMaker) listCompanions() (makers []*backupMaker) {
	for _, id := range b.keeper.companions(b.orders.ID) {
		a, err := b.keeper.currentAssignment(id)
		if err != nil || id == b.orders.ID || a.backups == nil || b.keeper.latestRecords()[id].HoldsDump {
			continue
		}

		report := a.state.currentReport()
		if !report.Missing && !report.External && b.orders.Settings.Backup.SharesSnapshot(a.orders.Settings.Backup) {
			makers = append(makers, a.backups)
		}
	}
	return makers
}

// copyWith fills the copies of the volume and its companions, each of which then saves its own. Only the holder of
// [Keeper.backingUp] locks several copies of a home, so their order does not matter.
func (b *backupMaker) copyWith(ctx context.Context, own *backupCopy, companions []*backupMaker) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	copies := []*backupCopy{own}
	for _, other := range companions {
		defer context.AfterFunc(other.home.lifetime, cancel)()
		if err := other.state.lockCopy(ctx); err != nil {
			return err
		}
		defer other.state.unlockCopy(other.orders)

		if other.home.lifetime.Err() != nil { // the copy may belong to a restore by now
			return errNotReady
		}
		defer func() {
			if err != nil {
				removeErr := other.removeCopy()
				err = errors.Join(err, removeErr)
			}
		}()

		dir, unpin, pinErr := other.pinData()
		if pinErr != nil {
			return pinErr
		}
		defer unpin()

		copies = append(copies, other.newCopy(dir, other.beginMoment()))
	}

	b.companionCopies = copies[1:]
	return b.keeper.fillBackupCopies(ctx, copies)
}

// waitForCompanions waits until the copies that were made for other volumes are saved or given up. A user whose request
// is answered may switch the node off, and the volume's backup is of no use without theirs.
func (b *backupMaker) waitForCompanions(ctx context.Context) {
	isUnsaved := func(c *backupCopy) bool { return c.maker.copied.Load() == &c.moment }
	for slices.ContainsFunc(b.companionCopies, isUnsaved) {
		if wait.Sleep(ctx, checkInterval) != nil {
			break
		}
	}
	b.companionCopies = nil
}

// fillBackupCopies fills the copies from the home's own data, and completes them in one freeze.
func (k *Keeper) fillBackupCopies(ctx context.Context, copies []*backupCopy) error {
	var parts []*localCopy
	for _, c := range copies {
		// The room is checked even after a failure, since a lack of it has a way out to name.
		state := c.maker.state
		leftoverErr := state.removeRestoreDir() // of a test that a crash has interrupted
		invalidateErr := state.copy.Invalidate()
		roomErr := state.checkRoomFor(ctx, c.maker.home.measure(ctx))
		if err := errors.Join(leftoverErr, invalidateErr, roomErr); err != nil {
			return err
		}
		parts = append(parts, &c.localCopy)
	}

	lastPass, err := catchUp(func() error { return k.pullAll(ctx, "", parts) })
	if err != nil {
		return err
	}

	at, savedAt := time.Now(), k.cfg.Now().UTC()
	if err := k.pullAll(ctx, rand.Text(), parts); err != nil {
		first := copies[0].maker.orders
		return explainFreeze(err, lastPass, first.Name, first.Settings)
	}

	var total int64
	for _, c := range copies {
		c.moment.version.Size = c.size
		total += c.size
	}

	for _, c := range copies {
		b, version := c.maker, &c.moment.version
		version.Epoch, version.Node, version.At, c.moment.savedAt = b.orders.Epoch, b.orders.Node, at, savedAt

		maxSize := estimateMaxSize(version.Size, b.state.room()+total-version.Size) // for a copy of it alone
		b.updateBackupState(func(s *cluster.BackupState) { s.Froze, s.MaxSize = c.froze, maxSize })
		if err := b.state.copy.Commit(*version); err != nil {
			return err
		}
		b.copied.Store(&c.moment)
	}
	return nil
}

// estimateMaxSize returns how large a volume can grow and still be copied. room is what the disk has left while it
// holds the volume and its copy. A volume needs 2.2 times its size in all; see [volumeState.checkRoomFor].
func estimateMaxSize(size, room int64) int64 { return (2*size + max(room, 0)) / 22 * 10 }

// pullLocally gives the locked copy one pass from this node, and ends it before the disk is full.
func (s *volumeState) pullLocally(ctx context.Context, src treecopy.Source) (treecopy.Pass, error) {
	return pullThroughPipe(ctx, s.copy, src, s)
}

// pullThroughPipe gives a copy one pass from this node. meter, if not nil, counts the bytes and watches its disk.
func pullThroughPipe(
	ctx context.Context, to *treecopy.Copy, src treecopy.Source, meter *volumeState,
) (treecopy.Pass, error) {
	var senders sync.WaitGroup
	defer senders.Wait()

	return to.Pull(ctx, func(ctx context.Context, base treecopy.Base) (io.ReadCloser, error) {
		base.Allocates = false // a backup does not record which room a file has reserved
		pipe, w := io.Pipe()
		senders.Go(func() { w.CloseWithError(src.Send(ctx, w, base)) })

		pass := bufio.NewReader(pipe)
		_, err := pass.Peek(1) // the source writes nothing if it lacks the base
		return &meteredPass{body: pass, Closer: pipe, state: meter}, err
	})
}
