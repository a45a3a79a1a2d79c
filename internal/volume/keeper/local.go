package keeper

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"

	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// readData calls read with the home's data for a backup. Unless that is live, it is a copy of one moment, which is made
// for the call.
func (r *role) readData(ctx context.Context, read func(dir string, v treecopy.Version) error) error {
	local, err := r.data()
	if err != nil {
		return err
	}
	if local.External {
		return fmt.Errorf("volume %s mounts another file system", r.Name)
	}

	unpin, err := r.keeper.store.Pin(local, "a backup")
	if err != nil {
		return err
	}
	defer unpin()

	if r.Settings.Backup.Live {
		return read(local.Dir, treecopy.Version{At: r.keeper.cfg.Now().UTC(), Size: r.measure(ctx)})
	}
	return r.readLocalCopy(ctx, local.Dir, read)
}

func (r *role) readLocalCopy(ctx context.Context, from string, read func(string, treecopy.Version) error) (err error) {
	if err := r.lockCopy(ctx); err != nil {
		return err
	}
	defer r.unlockCopy()
	defer func() { err = errors.Join(err, r.removeCopy()) }()

	err = r.copyLocally(ctx, from)
	if isFull(err) || errors.Is(err, errFreezeTooShort) {
		return fmt.Errorf("%w; --live backs up without a copy, but is not safe for a database's files", err)
	}
	if err := errors.Join(err, r.copy.Settle(ctx)); err != nil {
		return err
	}

	return read(r.copy.Dir(), *r.copy.Version)
}

// copyLocally fills the locked copy from the home's own data.
func (r *role) copyLocally(ctx context.Context, from string) error {
	leftover := filepath.Join(r.dir, restoreDirName) // of a test that a crash has interrupted
	err := errors.Join(os.RemoveAll(leftover), r.copy.Invalidate(), r.checkRoomFor(ctx, r.measure(ctx)))
	if err != nil {
		return err
	}

	src := treecopy.Source{Dir: from, IndexDir: filepath.Join(r.dir, indexesDirName, r.Home)}
	version := treecopy.Version{Epoch: r.Epoch}
	pull := func() error {
		version.At = r.keeper.cfg.Now().UTC()
		p, err := r.pullLocally(ctx, src)
		version.Size = p.Size
		return err
	}

	if _, err := catchUp(pull); err != nil {
		return err
	}

	src.Freeze = func(ctx context.Context, read func(context.Context) error) error {
		return r.keeper.freeze(ctx, frozenRead{r.Name, r.Settings.FreezeLimit(), read})
	}
	if err := pull(); err != nil {
		return err
	}

	return r.copy.Commit(version)
}

func (r *role) pullLocally(ctx context.Context, src treecopy.Source) (treecopy.Pass, error) {
	var senders sync.WaitGroup
	defer senders.Wait()

	return r.copy.Pull(ctx, func(ctx context.Context, base treecopy.Base) (io.ReadCloser, error) {
		pipe, w := io.Pipe()
		senders.Go(func() { w.CloseWithError(src.Send(ctx, w, base)) })

		pass := bufio.NewReader(pipe)
		_, err := pass.Peek(1) // the source writes nothing if it lacks the base
		return &meteredPass{body: pass, Closer: pipe, role: r}, err
	})
}

// restoreCopy fills the locked copy from a backup. A copy of the home's data stays until that has succeeded.
func (r *role) restoreCopy() error {
	repo, err := r.openRepository(r.Moving.Backup.Place, "")
	if err != nil {
		return err
	}
	defer repo.Close()

	ctx, cancel := context.WithTimeout(r.ctx, restoreTimeout)
	defer cancel()

	if err := r.restoreSettings(ctx, repo); err != nil {
		return err
	}

	return r.withRestored(ctx, repo, r.Moving.Backup.ID, func(restored string) error {
		// Without an epoch, it never passes for a copy of the home's data.
		version := r.finalVersion(treecopy.Version{})
		return r.copy.Replace(version, func(dir string) error { return durable.Rename(restored, dir) })
	})
}

// restoreSettings notes the labels and the quota for a restored volume: the present ones, or else the backup's.
func (r *role) restoreSettings(ctx context.Context, repo Repository) error {
	if local, err := r.data(); err == nil {
		return r.saveSettings(local.Settings)
	}

	var saved volume.Settings
	if err := repo.ReadSettings(ctx, r.Moving.Backup.ID, &saved); err != nil { // the data matters more
		r.log.Warn("cannot read the labels and the size limit of a backup", "error", err)
		return nil
	}

	return r.saveSettings(saved)
}
