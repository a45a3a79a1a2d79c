package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	mounttypes "github.com/moby/moby/api/types/mount"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
	"shoal.dev/shoal/internal/engine/volume"
)

// imageSnapshotKey returns the snapshot key for mount i of a container. Like the root filesystem, each image mount
// has its own writable snapshot.
func imageSnapshotKey(id string, i int) string { return fmt.Sprintf("%s-%d", id, i) }

// imageGCLabels returns the record labels that protect the snapshots of c's image mounts from garbage collection.
func imageGCLabels(c *ledger.Container) map[string]string {
	refs := map[string]string{}
	for i, m := range c.Mounts {
		if m.Type == mounttypes.TypeImage {
			refs[fmt.Sprintf("containerd.io/gc.ref.snapshot.%s/%d", images.Snapshotter, i)] = imageSnapshotKey(c.ID, i)
		}
	}
	return refs
}

// acquireMountedImages returns the images of mounts by the mount's index, and protects them until release is called.
func (e *Engine) acquireMountedImages(
	ctx context.Context,
	mounts []volume.Mount,
) (mounted map[int]*images.Image, release func(), err error) {
	var releases []func()
	release = func() {
		for _, f := range releases {
			f()
		}
	}

	mounted = map[int]*images.Image{}
	for i, m := range mounts {
		if m.Type != mounttypes.TypeImage {
			continue
		}

		img, releaseOne, err := e.images.Acquire(ctx, m.Source, "")
		if err != nil {
			release()
			return nil, nil, err
		}

		mounted[i] = img
		releases = append(releases, releaseOne)
	}

	return mounted, release, nil
}

// prepareImageMounts creates a snapshot for each mounted image.
func (e *Engine) prepareImageMounts(ctx context.Context, id string, mounted map[int]*images.Image) error {
	for i, img := range mounted {
		if err := e.images.PrepareSnapshot(ctx, imageSnapshotKey(id, i), img); err != nil {
			return err
		}
	}

	return nil
}

// wholeImageSuffix turns the path at which a subpath of an image is mounted into that of the whole image.
const wholeImageSuffix = "-image"

// mountImage mounts the snapshot of c.Mounts[i], or its subpath, at volumeSource.
func (e *Engine) mountImage(ctx context.Context, c *ledger.Container, i int) (cleanup func() error, err error) {
	layers, err := e.snapshots.Mounts(ctx, imageSnapshotKey(c.ID, i))
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", c.Mounts[i].Source, err)
	}

	target := e.volumeSource(c, i)
	sub := c.Subpaths[c.Mounts[i].Destination]
	imageDir := target
	if sub != "" {
		imageDir += wholeImageSuffix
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

	unmountSubpath, err := volume.BindSubpath(imageDir, sub, target)
	if err != nil {
		return nil, errors.Join(err, unmount())
	}

	return func() error { return errors.Join(unmountSubpath(), unmount()) }, nil
}

// createMountPoints creates the mount points that lie below c's read-only image mounts and lasting folders, which the
// runtime cannot do. If one cannot be created, the runtime fails and names it.
func (e *Engine) createMountPoints(c *ledger.Container, all []specs.Mount) {
	for i, image := range c.Mounts {
		isFolder := image.Type == mounttypes.TypeVolume && slices.ContainsFunc(c.HostConfig.Mounts,
			func(m mounttypes.Mount) bool { return m.Source == image.Name && volume.IsFolderMount(m) })
		if (image.Type != mounttypes.TypeImage && !isFolder) || image.RW {
			continue
		}

		for _, m := range all {
			below, isBelow := strings.CutPrefix(m.Destination, image.Destination+"/")
			if !isBelow {
				continue
			}

			if err := createMountPoint(e.volumeSource(c, i), below, m); err != nil {
				e.cfg.Log.Warn("cannot create a mount point", "container", c.ID, "path", m.Destination, "error", err)
			}
		}
	}
}

// createMountPoint creates a file or directory for m at a path below dir. No symlink leads it out of dir.
func createMountPoint(dir, below string, m specs.Mount) error {
	isDir := true
	if m.Type == "bind" {
		info, err := os.Stat(m.Source)
		if err != nil {
			return err
		}
		isDir = info.IsDir()
	}

	top, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}

	root := rootfs.New(top)
	defer root.Close()

	point, err := root.OpenMountpoint(below, isDir)
	if err != nil {
		return err
	}
	return point.Close()
}
