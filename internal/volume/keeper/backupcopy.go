package keeper

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// readData calls read with the home's data for a backup. Unless that is live, it is a copy of one moment, which is made
// for the call. The version's time is the machine's, not the swarm's.
func (b *backupMaker) readData(ctx context.Context, read func(dir string, v treecopy.Version) error) error {
	local, err := b.keeper.findData(b.orders)
	if err != nil {
		return err
	}
	if local.External {
		return fmt.Errorf("volume %s mounts another file system", b.orders.Name)
	}

	unpin, err := b.keeper.store.Pin(local, "a backup")
	if err != nil {
		return err
	}
	defer unpin()

	if b.orders.Settings.Backup.Live {
		b.updateBackupState(func(s *cluster.BackupState) { s.Froze, s.MaxSize = 0, 0 })
		return read(local.Dir, treecopy.Version{At: time.Now(), Size: b.home.measure(ctx)})
	}
	return b.readLocalCopy(ctx, local.Dir, read)
}

// readLocalCopy calls read with a copy of the directory from, and removes the copy afterwards.
func (b *backupMaker) readLocalCopy(
	ctx context.Context, from string, read func(string, treecopy.Version) error,
) (err error) {
	if err := b.state.lockCopy(ctx); err != nil {
		return err
	}
	defer b.state.unlockCopy(b.orders)
	defer func() {
		removeErr := b.state.removeCopy()
		err = errors.Join(err, removeErr)
	}()

	err = b.copyLocally(ctx, from)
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

	return read(b.state.copy.Dir(), *b.state.copy.Version)
}

// copyLocally fills the locked copy from the home's own data.
func (b *backupMaker) copyLocally(ctx context.Context, from string) error {
	// The room is checked even after a failure, since a lack of it has a way out to name.
	leftoverErr := b.state.removeRestoreDir() // of a test that a crash has interrupted
	invalidateErr := b.state.copy.Invalidate()
	roomErr := b.state.checkRoomFor(ctx, b.home.measure(ctx))
	if err := errors.Join(leftoverErr, invalidateErr, roomErr); err != nil {
		return err
	}

	src := treecopy.Source{Dir: from, IndexDir: filepath.Join(b.state.dir, indexesDirName, b.orders.Home)}
	version := treecopy.Version{Epoch: b.orders.Epoch, Node: b.orders.Node}
	pull := func() error {
		version.At = time.Now()
		p, err := b.state.pullLocally(ctx, src)
		version.Size = p.Size
		return err
	}

	lastPass, err := catchUp(pull)
	if err != nil {
		return err
	}

	var froze time.Duration
	src.Freeze = func(ctx context.Context, read func(context.Context) error) error {
		// Only the read is timed, since a freeze may first wait for that of another volume.
		timedRead := func(ctx context.Context) error {
			began := time.Now()
			defer func() { froze = time.Since(began) }()
			return read(ctx)
		}
		return b.keeper.freeze(ctx, frozenRead{b.orders.Name, b.orders.Settings.FreezeLimit(), timedRead})
	}
	if err := pull(); err != nil {
		return explainFreeze(err, lastPass, b.orders.Name, b.orders.Settings)
	}

	maxSize := estimateMaxSize(version.Size, b.state.room())
	b.updateBackupState(func(s *cluster.BackupState) { s.Froze, s.MaxSize = froze, maxSize })
	return b.state.copy.Commit(version)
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
