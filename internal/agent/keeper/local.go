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

	"shoal.dev/shoal/internal/durable"
	"shoal.dev/shoal/internal/engine/tree"
)

// ReadCopy calls read with a directory that shows a volume at one moment, and that stays so until read returns. It is
// the node's copy or, on the home, one that is made for the call. read must not change it. Its context is canceled when
// the node's part in the volume changes.
func (k *Keeper) ReadCopy(
	ctx context.Context,
	id string,
	read func(ctx context.Context, dir string, v tree.Version) error,
) (err error) {
	r, err := k.currentRole(id)
	if err != nil {
		return err
	}

	ctx, cancel := r.during(ctx)
	defer cancel()

	if err := r.lockCopy(ctx); err != nil {
		return err
	}
	defer r.unlockCopy()

	if r.isTarget() || ctx.Err() != nil { // the copy belongs to the move
		return fmt.Errorf("volume %s is being moved or restored", r.Name)
	}

	if r.isHome() {
		defer func() { err = errors.Join(err, r.removeCopy()) }()
		err = r.copyLocally(ctx)
	}
	if err := errors.Join(err, r.copy.Settle(ctx)); err != nil {
		return err
	}
	if v := r.copy.Version; v == nil || v.Epoch != r.Epoch {
		return fmt.Errorf("this node has no current copy of volume %s", r.Name)
	}

	return read(ctx, r.copy.Dir(), *r.copy.Version)
}

// copyLocally fills the locked copy from the home's own data.
func (r *role) copyLocally(ctx context.Context) error {
	local, err := r.data()
	if err != nil {
		return err
	}
	if local.External {
		return fmt.Errorf("volume %s mounts another file system", r.Name)
	}
	if err := errors.Join(r.copy.Invalidate(), r.checkRoomFor(ctx, r.measure(ctx))); err != nil {
		return err
	}

	unpin, err := r.keeper.store.Pin(local, "a local copy")
	if err != nil {
		return err
	}
	defer unpin()

	src := tree.Source{Dir: local.Dir, IndexDir: filepath.Join(r.dir, indexesDirName, r.Home)}
	version := tree.Version{Epoch: r.Epoch}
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
		return r.keeper.freeze(ctx, frozenRead{r.Name, read})
	}
	if err := pull(); err != nil {
		return err
	}

	return r.copy.Commit(version)
}

func (r *role) pullLocally(ctx context.Context, src tree.Source) (tree.Pass, error) {
	var senders sync.WaitGroup
	defer senders.Wait()

	return r.copy.Pull(ctx, func(ctx context.Context, base tree.Base) (io.ReadCloser, error) {
		pipe, w := io.Pipe()
		senders.Go(func() { w.CloseWithError(src.Send(ctx, w, base)) })

		pass := bufio.NewReader(pipe)
		_, err := pass.Peek(1) // the source writes nothing if it lacks the base
		return &meteredPass{body: pass, Closer: pipe, role: r}, err
	})
}

// restoreCopy fills the locked copy from a backup. A copy of the home's data stays until that has succeeded.
func (r *role) restoreCopy() error {
	staging := filepath.Join(r.dir, restoreDirName)
	if err := errors.Join(os.RemoveAll(staging), os.Mkdir(staging, 0o755)); err != nil {
		return err
	}
	defer os.RemoveAll(staging)

	if local, err := r.data(); err == nil {
		if err := r.saveSettings(local.Settings); err != nil {
			return err
		}
	}

	_ = r.prepareQuota(staging) // see installCopy
	if err := r.keeper.cfg.Restore(r.ctx, r.Volume, staging); err != nil {
		return err
	}

	// Without an epoch, it never passes for a copy of the home's data.
	version := r.finalVersion(tree.Version{})
	return r.copy.Replace(version, func(dir string) error { return durable.Rename(staging, dir) })
}
