package containerd

import (
	"context"
	"fmt"
	"strconv"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// stopHooks returns the callbacks with which the ledger stops containers.
func (e *Engine) stopHooks() ledger.StopHooks {
	return ledger.StopHooks{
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
	err := e.tasks.Kill(e.withNamespace(ctx), c.ID, "", s)
	if err != nil && !errdefs.IsNotFound(err) && !e.hasExited(c) {
		return fmt.Errorf("cannot kill container %s: %w", c.ID[:12], err)
	}

	current, err := e.ledger.Find(c.ID)
	if err == nil && current.State.Status == container.StatePaused && ledger.IsStopSignal(current, s) {
		// A paused process receives the signal only when it resumes.
		if err := e.Unpause(ctx, c.ID); err != nil && !errdefs.IsConflict(err) && !errdefs.IsNotFound(err) {
			return err
		}
	}

	return nil
}
