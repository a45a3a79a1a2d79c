package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/ledger"
)

// A writable layer moves by exchanging the directories of two snapshots, which is atomic and copies nothing. Before
// that, the receiver's directory gets a forwarding link, which is named after the giver and points to the receiver.
// The link counts only once the exchange has made it the giver's, so a move can be repeated after a crash at any point.

// forwardedIDLength keeps a link short enough to be stored in its inode, so that it needs no free block.
const forwardedIDLength = 32

// MoveFiles implements engine.Engine.
func (e *Engine) MoveFiles(ctx context.Context, from, to string, o engine.MoveOptions) error {
	ctx = e.withNamespace(ctx)
	return e.ledger.MoveFiles(ctx, from, to, ledger.LayerHooks{
		MovedTo: func(c *ledger.Container) (string, error) {
			layer, err := e.findLayer(ctx, c.ID)
			if err != nil {
				return "", err
			}
			return layer.movedTo()
		},
		Move: func(from, to *ledger.Container) error {
			// The log goes first, because a repeated call does nothing once the layers have moved.
			if o.WithLog {
				e.shipper.Flush(ctx, from.ID)
				if err := logs.Move(from, to); err != nil {
					return fmt.Errorf("move the log: %w", err)
				}
			}
			return e.moveLayers(ctx, from, to)
		},
	})
}

// HasOwnFiles implements engine.Engine.
func (e *Engine) HasOwnFiles(ctx context.Context, name string, readyAt time.Time) (found bool, _ error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return false, err
	}

	mounts, err := e.snapshots.Mounts(e.withNamespace(ctx), c.ID)
	if err != nil {
		return false, err
	}

	// The program may write before the engine has noted its start, but not before its container was created.
	err = filepath.WalkDir(layerDirs(mounts)[0], func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return context.Cause(ctx) // a folder that cannot be read is gone by now
		}

		if info, err := entry.Info(); err == nil && info.Size() > 0 {
			changed := time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix())
			found = changed.Before(c.Created) || changed.After(readyAt)
			if found {
				return fs.SkipAll
			}
		}
		return nil
	})
	return found, err
}

// moveLayers moves the layers of the writable image mounts, and last the root file system's, which stands for all.
func (e *Engine) moveLayers(ctx context.Context, from, to *ledger.Container) error {
	for i, m := range from.Mounts {
		if m.Type != mount.TypeImage || !m.RW {
			continue
		}

		j := slices.IndexFunc(to.Mounts, func(other container.MountPoint) bool {
			return other.Type == m.Type && other.Source == m.Source && other.Destination == m.Destination
		})
		if j < 0 {
			continue
		}

		if err := e.moveLayer(ctx, imageSnapshotKey(from.ID, i), imageSnapshotKey(to.ID, j)); err != nil {
			return err
		}
	}

	return e.moveLayer(ctx, from.ID, to.ID)
}

// moveLayer moves the files of one snapshot to another, unless they have already been moved.
func (e *Engine) moveLayer(ctx context.Context, fromKey, toKey string) error {
	from, err := e.findLayer(ctx, fromKey)
	if err != nil {
		return err
	}
	to, err := e.findLayer(ctx, toKey)
	if err != nil {
		return err
	}
	if receiver, err := from.movedTo(); err != nil || receiver != "" {
		return err
	}

	link := filepath.Join(to.dir, from.linkName())
	_ = os.Remove(link) // an earlier move may have left one; Symlink fails if it stays
	if err := os.Symlink(toKey[:forwardedIDLength], link); err != nil {
		return err
	}

	if err := unix.Renameat2(unix.AT_FDCWD, from.dir, unix.AT_FDCWD, to.dir, unix.RENAME_EXCHANGE); err != nil {
		return fmt.Errorf("exchange %s and %s: %w", from.dir, to.dir, err)
	}
	return nil
}

// writableLayer is a container's snapshot. dir holds the upper and the work directory of its overlay.
type writableLayer struct{ key, dir string }

func (e *Engine) findLayer(ctx context.Context, key string) (writableLayer, error) {
	mounts, err := e.snapshots.Mounts(ctx, key)
	if err != nil {
		return writableLayer{}, err
	}
	return writableLayer{key: key, dir: filepath.Dir(layerDirs(mounts)[0])}, nil
}

func (l writableLayer) linkName() string { return "moved-" + l.key }

// movedTo returns the beginning of the ID of the container that has received the layer's files, or "".
func (l writableLayer) movedTo() (string, error) {
	id, err := os.Readlink(filepath.Join(l.dir, l.linkName()))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return id, err
}
