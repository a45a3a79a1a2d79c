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
func imageSnapshot(id string, i int) string { return fmt.Sprintf("%s-%d", id, i) }

// imageReferences keep the snapshots of mounted images as long as the container's record is there.
func imageReferences(c *ledger.Container) map[string]string {
	refs := map[string]string{}
	for i, m := range c.Mounts {
		if m.Type == mounttypes.TypeImage {
			refs[fmt.Sprintf("containerd.io/gc.ref.snapshot.%s/%d", images.Snapshotter, i)] = imageSnapshot(c.ID, i)
		}
	}
	return refs
}

// prepareImages makes the files of the images that a container mounts.
func (e *Engine) prepareImages(ctx context.Context, id string, mounts []container.MountPoint) error {
	for i, m := range mounts {
		if m.Type != mounttypes.TypeImage {
			continue
		}

		img, release, err := e.images.Acquire(ctx, m.Source, "")
		if err != nil {
			return err
		}

		err = e.images.PrepareSnapshot(ctx, imageSnapshot(id, i), img)
		release()
		if err != nil {
			return err
		}
	}

	return nil
}

// mountImage mounts the files of mount number i, or the part of them that the container wants, at its volumeSource.
func (e *Engine) mountImage(ctx context.Context, c *ledger.Container, i int) (closed func() error, err error) {
	layers, err := e.snapshots.Mounts(ctx, imageSnapshot(c.ID, i))
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", c.Mounts[i].Source, err)
	}

	at, sub := e.volumeSource(c, i), c.Subpaths[c.Mounts[i].Destination]
	whole := at
	if sub != "" {
		whole += "-image"
	}

	if err := os.MkdirAll(whole, 0o700); err != nil {
		return nil, err
	}

	unmount := func() error { return errors.Join(mount.UnmountAll(whole, unix.MNT_DETACH), os.Remove(whole)) }
	if err := mount.All(layers, whole); err != nil {
		return nil, errors.Join(fmt.Errorf("mount image %s: %w", c.Mounts[i].Source, err), unmount())
	}
	if sub == "" {
		return unmount, nil
	}

	part, err := volume.Source(whole, sub, at)
	if err != nil {
		return nil, errors.Join(err, unmount())
	}

	return func() error { return errors.Join(part(), unmount()) }, nil
}
