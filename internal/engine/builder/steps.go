package builder

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// killStepTimeout limits how long killing one step may take.
const killStepTimeout = 20 * time.Second

// stepsDir returns the directory that holds the OCI bundles of build steps.
func (c *Config) stepsDir() string { return filepath.Join(c.Root, "steps") }

// tempDir returns BuildKit's directory for temporary files and mounts.
func (c *Config) tempDir() string { return filepath.Join(c.Root, "tmp") }

// removeLeftovers cleans up after a BuildKit that has ended in the middle of a build.
func (c *Config) removeLeftovers(ctx context.Context) error {
	stepsErr := c.killOrphanedSteps(ctx)
	return errors.Join(stepsErr, c.removeTempDir())
}

func (c *Config) removeTempDir() error {
	dir, err := filepath.EvalSymlinks(c.tempDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	if err := mount.UnmountRecursive(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
		return err
	}

	// That passes over some failures, and below a mount is the content of the cache or of an image.
	left, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		return err
	}
	if len(left) > 0 {
		return fmt.Errorf("cannot unmount %s", left[0].Mountpoint)
	}

	return os.RemoveAll(dir)
}

// killOrphanedSteps kills the steps that are left running, and removes their bundles.
func (c *Config) killOrphanedSteps(ctx context.Context) error {
	entries, err := os.ReadDir(c.stepsDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	errs := []error{err}
	for _, e := range entries {
		if e.IsDir() {
			errs = append(errs, c.killStep(ctx, e.Name()))
		}
	}

	return errors.Join(errs...)
}

func (c *Config) killStep(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, killStepTimeout)
	defer cancel()

	if out, err := exec.CommandContext(ctx, c.Runtime, "delete", "--force", id).CombinedOutput(); err != nil {
		return fmt.Errorf("kill build step %s: %w: %s", id, err, bytes.TrimSpace(out))
	}

	root := filepath.Join(c.stepsDir(), id, "rootfs")
	err := unix.Unmount(root, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", root, err)
	}

	// Not RemoveAll: if the rootfs is still mounted, that would delete cache content.
	if err := os.Remove(root); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	return os.RemoveAll(filepath.Join(c.stepsDir(), id))
}
