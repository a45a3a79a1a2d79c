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

	"golang.org/x/sys/unix"
)

// killStepTimeout limits how long killing one step may take.
const killStepTimeout = 20 * time.Second

// stepsDir returns the directory that holds the OCI bundles of build steps.
func (c *Config) stepsDir() string { return filepath.Join(c.Root, "steps") }

// killOrphanedSteps kills the steps left running by a crashed daemon and removes their bundles.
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
