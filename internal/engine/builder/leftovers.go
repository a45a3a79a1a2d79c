package builder

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/builder/wire"
	"shoal.dev/shoal/internal/lib/onefs"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// killTimeout limits the wait for the end of an earlier daemon's BuildKit, which is checked every killInterval.
	killTimeout  = 20 * time.Second
	killInterval = 10 * time.Millisecond
)

// stepsDir returns the directory that holds the OCI bundles of build steps.
func (c *Config) stepsDir() string { return filepath.Join(c.Root, "steps") }

// tempDir returns BuildKit's directory for temporary files and mounts.
func (c *Config) tempDir() string { return filepath.Join(c.Root, "tmp") }

// newRootDir returns the root of BuildKit's process. It is outside the directories in which that process may write.
func (c *Config) newRootDir() string { return c.State + "-root" }

// removeLeftovers cleans up after a BuildKit that has ended, perhaps in the middle of a build. The kernel has killed
// its steps and removed its mounts, together with its namespaces.
func (c *Config) removeLeftovers() error {
	c.removeStepCgroups()
	for _, dir := range []string{c.stepsDir(), c.tempDir(), c.newRootDir()} {
		if err := onefs.RemoveAll(dir); err != nil {
			return err
		}
	}

	return nil
}

// removeStepCgroups removes the cgroups of the steps that still have a bundle, in cgroup v1 and v2.
func (c *Config) removeStepCgroups() {
	steps, _ := os.ReadDir(c.stepsDir()) // there may have been no build
	hierarchies, _ := filepath.Glob(cgroupMount + "/*")
	parents := []string{expandSlice(c.CgroupParent), cappedCgroupPath(c.CgroupParent)}
	for _, hierarchy := range append(hierarchies, cgroupMount) {
		for _, parent := range parents {
			for _, step := range steps {
				_ = unix.Rmdir(filepath.Join(hierarchy, parent, "buildkit", step.Name())) // most do not exist
			}
		}
	}
}

// killPredecessor ends the BuildKit of a daemon that has crashed, and with it the steps that it runs.
func (c *Config) killPredecessor(ctx context.Context) error {
	file, err := os.Open(filepath.Join(c.newRootDir(), wire.LockName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()

	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()

	for {
		lock := unix.Flock_t{Type: unix.F_WRLCK}
		if err := unix.FcntlFlock(file.Fd(), unix.F_GETLK, &lock); err != nil || lock.Pid <= 0 {
			return err
		}

		_ = unix.Kill(int(lock.Pid), unix.SIGKILL) // it may have ended
		if err := wait.Sleep(ctx, killInterval); err != nil {
			return fmt.Errorf("kill BuildKit's process %d: %w", lock.Pid, err)
		}
	}
}
