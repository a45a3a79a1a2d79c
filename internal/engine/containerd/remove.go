package containerd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/ledger"
)

// Remove implements engine.Containers.
func (e *Engine) Remove(ctx context.Context, name string, force bool) error {
	return e.removeContainer(ctx, name, force, false)
}

// Purge implements engine.Containers.
func (e *Engine) Purge(ctx context.Context, name string, force bool) error {
	return e.removeContainer(ctx, name, force, true)
}

func (e *Engine) removeContainer(ctx context.Context, name string, force, removeVolumes bool) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}

	if c.Active() && !force {
		unlock()
		return ledger.RemoveRunningError(c)
	}

	for c.Running() {
		unlock() // handleExit needs the lock
		if err := e.Kill(ctx, c.ID, "SIGKILL"); err != nil && !errdefs.IsConflict(err) {
			return err
		}

		c, unlock, err = e.ledger.Lock(ctx, c.ID)
		if err != nil {
			if errdefs.IsNotFound(err) {
				return nil // auto-removed on exit
			}

			return err
		}
	}
	defer unlock()

	ctx = e.withNamespace(ctx)
	e.deleteTask(ctx, c.ID)
	if c.UsesSandbox() {
		if err := e.cfg.Sandboxes.Detach(ctx, c.ID); err != nil {
			return fmt.Errorf("detach container %s from the network: %w", c.ID[:12], err)
		}
	}

	// Deleting the record turns the snapshot into garbage.
	defer e.scheduleGC()

	if err := e.containers.Delete(ctx, c.ID); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("remove container %s: %w", c.ID[:12], err)
	}

	e.shipper.Flush(ctx, c.ID)
	e.kept.Keep(c)
	e.removeSecrets(c)
	e.removeCgroups(c)
	e.releaseVolumes(ctx, c, removeVolumes)

	// The destroy event comes after all slow work: clients take it as the end of the removal, and may cancel it then.
	err = os.RemoveAll(c.Dir)
	e.ledger.Drop(c.ID)
	e.execs.Drop(c.ID)
	e.dismissPending(c.ID)
	return err
}

// removeCgroups removes cgroups left by a start that a daemon crash interrupted before runc had saved its state.
// systemd cleans up its own.
func (e *Engine) removeCgroups(c *ledger.Container) {
	ranToExit := c.State.Status == container.StateExited && c.State.Error == "" && c.State.ExitCode != exitUnknown
	if e.cfg.SystemdCgroup || ranToExit {
		return
	}

	for _, root := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/*"} { // cgroup v2, and each hierarchy of v1
		dirs, _ := filepath.Glob(root + e.cgroupPath(c)) // the pattern is well-formed
		for _, dir := range dirs {
			_ = os.Remove(dir) // fails if the cgroup is in use
		}
	}
}
