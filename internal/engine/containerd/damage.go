package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/durable/boltcheck"
)

// lostStopTimeout is how long a container whose record is lost gets to exit after each signal.
const lostStopTimeout = 10 * time.Second

var errDamaged = errors.New("is damaged")

// damagedDir returns the directory that keeps what the engine has set aside, until the user removes it.
func (c *Config) damagedDir() string { return filepath.Join(c.Root, "damaged") }

// setAsideDamage checks the databases before bbolt opens them, and moves a damaged one out of the way together with
// the files that it describes. Otherwise containerd would crash, or collect those files as garbage.
func (c *Config) setAsideDamage() error {
	containers, _ := fs.Glob(os.DirFS(c.Root), "containers/[0-9a-f]*") // the pattern is valid
	err := c.verifyDatabases(len(containers) > 0,
		"containerd/io.containerd.metadata.v1.bolt/meta.db",
		"containerd/io.containerd.snapshotter.v1."+images.Snapshotter+"/metadata.db")
	if errors.Is(err, errDamaged) {
		c.OnDamage.Report(err, "this host's containers and images are lost, but not its volumes; their files are in "+
			c.damagedDir(), "")
		return c.setAside("build", "containers", "containerd") // the cause goes last, in case of a crash
	}
	if err != nil {
		return err
	}

	err = c.verifyDatabases(false, "build/cache.db", "build/metadata.db", "build/history.db")
	if errors.Is(err, errDamaged) {
		c.OnDamage.Report(err, "the build cache is lost", "")
		return c.setAside("build")
	}

	return nil // only builds need these files, and report it if they are unreadable
}

// verifyDatabases returns the first error of [verifyDatabase] for paths below Root.
func (c *Config) verifyDatabases(required bool, paths ...string) error {
	for _, path := range paths {
		if err := verifyDatabase(filepath.Join(c.Root, path), required); err != nil {
			return err
		}
	}

	return nil
}

// verifyDatabase returns errDamaged if the file is corrupt, or if it is required and empty. A missing file is not
// damaged: it may be intact on a disk that is not mounted.
func verifyDatabase(path string, required bool) error {
	info, err := os.Stat(path)
	missing, empty := errors.Is(err, fs.ErrNotExist), err == nil && info.Size() == 0
	switch {
	case missing && required:
		return fmt.Errorf("%s is missing: mount or restore it, or create it as an empty file to give up this host's "+
			"containers and images", path)
	case empty && required:
		return fmt.Errorf("%s %w: it is empty", path, errDamaged)
	case missing, empty:
		return nil
	}

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() // also releases the lock

	if unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) != nil {
		return nil // it is open elsewhere and may change under the check; bbolt waits for the lock
	}

	err = boltcheck.Verify(f)
	if _, unreadable := errors.AsType[*fs.PathError](err); err == nil || unreadable {
		return err // a read error may pass, and says nothing about the content
	}

	return fmt.Errorf("%s %w: %w", path, errDamaged, err)
}

// setAside moves directories of Root into a new directory below damagedDir.
func (c *Config) setAside(names ...string) error {
	dir := filepath.Join(c.damagedDir(), time.Now().UTC().Format("20060102-150405.000"))
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	for _, name := range names {
		err := durable.Rename(filepath.Join(c.Root, name), filepath.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return nil
}

// lostContainers returns the IDs of the containers that have been set aside and not put back.
func (c *Config) lostContainers() (ids []string) {
	dirs, _ := fs.Glob(os.DirFS(c.damagedDir()), "*/containers/*") // the pattern is valid
	for _, dir := range dirs {
		if id := filepath.Base(dir); !exists(c.containerDir(id)) {
			ids = append(ids, id)
		}
	}

	return ids
}

// stopLostContainers stops the containers that have been set aside. Users could not see or stop them, and their
// successors need their volumes, addresses and ports.
func (e *Engine) stopLostContainers(ctx context.Context) {
	var group errgroup.Group
	for _, id := range e.cfg.lostContainers() {
		group.Go(func() error { return e.stopLostContainer(ctx, id) })
	}

	if err := group.Wait(); err != nil {
		e.cfg.Log.Error("cannot stop a container whose record is lost: reboot the host", "error", err)
	}
}

// stopLostContainer stops a container and frees its addresses.
func (e *Engine) stopLostContainer(ctx context.Context, id string) error {
	for _, signal := range []unix.Signal{unix.SIGTERM, unix.SIGKILL} {
		// These calls fail if the task is gone. Delete reports one that is still running.
		ctx, cancel := context.WithTimeout(ctx, lostStopTimeout)
		_ = e.tasks.Resume(ctx, id)
		_ = e.tasks.Kill(ctx, id, "", signal)
		_, _ = e.tasks.Wait(ctx, id, "")
		cancel()
	}

	if err := e.tasks.Delete(ctx, id); err != nil {
		return fmt.Errorf("container %s: %w", id, err)
	}

	return e.cfg.Sandboxes.Detach(ctx, id)
}

// restoreDirs creates those of a container's directories again that a power cut has lost. Only its record is synced
// when it is created, and they are still empty then.
func (e *Engine) restoreDirs(ctx context.Context, c *ledger.Container) error {
	err := errors.Join(os.MkdirAll(c.Dir, 0o710), e.restoreSnapshot(ctx, c.ID))
	for i, m := range c.Mounts {
		if m.Type == mount.TypeImage {
			err = errors.Join(err, e.restoreSnapshot(ctx, imageSnapshotKey(c.ID, i)))
		}
	}

	return err
}

// restoreSnapshot replaces a snapshot whose writable layer is missing.
func (e *Engine) restoreSnapshot(ctx context.Context, key string) error {
	mounts, err := e.snapshots.Mounts(ctx, key)
	if errdefs.IsNotFound(err) { // the creation was interrupted
		return nil
	}
	if err != nil {
		return err
	}

	layers := layerDirs(mounts)
	upper := layers[0]
	if _, err := os.Stat(upper); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(layers) > 1 && !exists(layers[1]) { // a power cut spares the image; all may be intact on another disk
		return fmt.Errorf("the layers in %s are missing: mount or restore them", filepath.Dir(filepath.Dir(upper)))
	}

	e.cfg.Log.Warn("the writable layer of a container is missing; creating an empty one", "path", upper)
	info, err := e.snapshots.Stat(ctx, key)
	if err != nil {
		return err
	}
	if err := e.snapshots.Remove(ctx, key); err != nil {
		return err
	}

	_, err = e.snapshots.Prepare(ctx, key, info.Parent)
	return err
}
