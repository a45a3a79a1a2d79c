package containerd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// stopHooks returns the callbacks with which the ledger stops containers.
func (e *Engine) stopHooks() ledger.Ending {
	return ledger.Ending{
		Save: func(ctx context.Context, c *ledger.Container) error {
			return e.saveRecord(e.withNamespace(ctx), c, nil)
		},
		Signal: e.sendSignal,
	}
}

// Stop implements engine.Containers.
func (e *Engine) Stop(ctx context.Context, name string, o engine.StopOptions) error {
	return e.ledger.Stop(ctx, name, o, e.stopHooks())
}

// Kill implements engine.Containers.
func (e *Engine) Kill(ctx context.Context, name, signal string) error {
	return e.ledger.Kill(ctx, name, signal, e.stopHooks())
}

// sendSignal signals the container's main process. It is not an error if the process has just exited.
func (e *Engine) sendSignal(ctx context.Context, c *ledger.Container, s unix.Signal) error {
	e.ledger.Report(c, "kill", map[string]string{"signal": strconv.Itoa(int(s))})
	_, err := e.tasks.Kill(e.withNamespace(ctx), &tasks.KillRequest{ContainerID: c.ID, Signal: uint32(s)})
	err = errgrpc.ToNative(err)
	if err != nil && !errdefs.IsNotFound(err) && !e.hasExited(c) {
		return fmt.Errorf("cannot kill container %s: %w", c.ID[:12], err)
	}

	current, err := e.ledger.Find(c.ID)
	if err == nil && current.State.Status == container.StatePaused && ledger.Ends(current, s) {
		// A paused process receives the signal only when it resumes.
		if err := e.Unpause(ctx, c.ID); err != nil && !errdefs.IsConflict(err) && !errdefs.IsNotFound(err) {
			return err
		}
	}

	return nil
}

// Remove implements engine.Containers.
func (e *Engine) Remove(ctx context.Context, name string, force bool) error {
	return e.removeContainer(ctx, name, force, false)
}

// Purge implements engine.Containers.
func (e *Engine) Purge(ctx context.Context, name string, force bool) error {
	return e.removeContainer(ctx, name, force, true)
}

func (e *Engine) removeContainer(ctx context.Context, name string, force, volumes bool) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}

	if c.Active() && !force {
		unlock()
		return ledger.Running(c)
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
	if e.usesSandbox(c) {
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
	e.removeSecrets(c)
	e.removeCgroups(c)
	e.releaseVolumes(ctx, c, volumes)
	e.ledger.Drop(c.ID)
	e.options.Delete(c.ID)
	e.execs.Drop(c.ID)
	e.dismissPending(c.ID)
	return os.RemoveAll(c.Dir)
}

// removeCgroups removes cgroups left by a start that a daemon crash interrupted before runc had saved its state.
// systemd cleans up its own.
func (e *Engine) removeCgroups(c *ledger.Container) {
	if e.cfg.SystemdCgroup {
		return
	}

	for _, root := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/*"} { // cgroup v2, and each hierarchy of v1
		dirs, _ := filepath.Glob(root + e.cgroupPath(c)) // the pattern is well-formed
		for _, dir := range dirs {
			_ = os.Remove(dir) // fails if the cgroup is in use
		}
	}
}
