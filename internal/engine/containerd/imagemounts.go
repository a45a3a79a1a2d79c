package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"
	mounttypes "github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
)

// A container that mounts an image has files of its own on top of it, as it has on top of the one that it is made of: a
// snapshot for each mount, by the mount's number.
func imageSnapshotKey(id string, i int) string { return fmt.Sprintf("%s-%d", id, i) }

// imageGCLabels keep the snapshots of mounted images as long as the container's record is there.
func imageGCLabels(c *ledger.Container) map[string]string {
	refs := map[string]string{}
	for i, m := range c.Mounts {
		if m.Type == mounttypes.TypeImage {
			refs[fmt.Sprintf("containerd.io/gc.ref.snapshot.%s/%d", images.Snapshotter, i)] = imageSnapshotKey(c.ID, i)
		}
	}
	return refs
}

// prepareImageMounts makes the files of the images that a container mounts.
func (e *Engine) prepareImageMounts(ctx context.Context, id string, mounts []container.MountPoint) error {
	for i, m := range mounts {
		if m.Type != mounttypes.TypeImage {
			continue
		}

		img, release, err := e.images.Acquire(ctx, m.Source, "")
		if err != nil {
			return err
		}

		err = e.images.PrepareSnapshot(ctx, imageSnapshotKey(id, i), img)
		release()
		if err != nil {
			return err
		}
	}

	return nil
}

// mountImage mounts the files of mount number i, or the part of them that the container wants, at its volumeSource.
func (e *Engine) mountImage(ctx context.Context, c *ledger.Container, i int) (cleanup func() error, err error) {
	layers, err := e.snapshots.Mounts(ctx, imageSnapshotKey(c.ID, i))
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", c.Mounts[i].Source, err)
	}

	target := e.volumeSource(c, i)
	sub := c.Subpaths[c.Mounts[i].Destination]
	imageDir := target
	if sub != "" {
		imageDir += "-image"
	}

	if err := os.MkdirAll(imageDir, 0o700); err != nil {
		return nil, err
	}

	unmount := func() error { return errors.Join(mount.UnmountAll(imageDir, unix.MNT_DETACH), os.Remove(imageDir)) }
	if err := mount.All(layers, imageDir); err != nil {
		return nil, errors.Join(fmt.Errorf("mount image %s: %w", c.Mounts[i].Source, err), unmount())
	}
	if sub == "" {
		return unmount, nil
	}

	unmountSubpath, err := volume.Source(imageDir, sub, target)
	if err != nil {
		return nil, errors.Join(err, unmount())
	}

	return func() error { return errors.Join(unmountSubpath(), unmount()) }, nil
}
