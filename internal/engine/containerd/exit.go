package containerd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	apievents "github.com/containerd/containerd/api/events"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
)

// hasExited reports whether the container's main process has exited, even if the ledger does not show it yet. In that
// window the shim rejects requests with assorted errors.
func (e *Engine) hasExited(c *ledger.Container) bool {
	if _, err := shimdata.ReadExit(e.exitPath(c.ID)); err == nil {
		return true
	}

	process, err := procfs.NewProc(c.State.Pid)
	if err != nil {
		return true
	}

	// Its state does not tell: the init of a PID namespace sleeps until the other processes in it are gone, and only
	// then becomes a zombie.
	const exitingFlag = 0x4 // PF_EXITING
	stat, err := process.Stat()
	return err != nil || stat.Flags&exitingFlag != 0
}

// conflictIfExited replaces a non-nil err with Docker's "not running" conflict if the container has exited.
func (e *Engine) conflictIfExited(c *ledger.Container, err error) error {
	if err == nil || !e.hasExited(c) {
		return err
	}
	return ledger.Errorf(errdefs.ErrConflict, "container %s is not running", c.ID)
}

// watchExits handles the exit events of shims until ctx is done. After subscribing, it checks the exit files for
// exits that it missed.
func (e *Engine) watchExits(ctx context.Context, g *errgroup.Group) error {
	events, errs := e.client.EventService().Subscribe(ctx,
		fmt.Sprintf(`topic=="/tasks/exit",namespace==%s`, strconv.Quote(e.cfg.Namespace)))

	for _, c := range e.ledger.All() {
		if c.Running() {
			if exit, err := shimdata.ReadExit(e.exitPath(c.ID)); err == nil {
				g.Go(func() error { e.handleExit(ctx, c.ID, exit); return nil })
			}
		}
	}

	for {
		select {
		case ev := <-events:
			v, err := typeurl.UnmarshalAny(ev.Event)
			if err != nil {
				continue
			}

			if exit, ok := v.(*apievents.TaskExit); ok && exit.ID == exit.ContainerID {
				g.Go(func() error {
					e.handleExit(ctx, exit.ContainerID, shimdata.Exit{
						Pid:  int(exit.Pid),
						Code: int(exit.ExitStatus),
						At:   exit.ExitedAt.AsTime(),
					})
					return nil
				})
			}
		case loss := <-e.tasks.Losses():
			g.Go(func() error { e.handleExit(ctx, loss.ID, loss.Exit); return nil })
		case err := <-errs:
			if ctx.Err() != nil {
				return nil
			}

			return fmt.Errorf("containerd's event stream closed: %w", err)
		case <-ctx.Done():
			return nil
		}
	}
}

// handleExit records a container's exit, then removes or restarts it as configured. It ignores duplicate and stale
// events.
func (e *Engine) handleExit(ctx context.Context, id string, exit shimdata.Exit) {
	c, unlock, err := e.ledger.Lock(ctx, id) // waits for a start in progress
	if err != nil {
		return
	}

	earlierRun := exit.Pid != 0 && c.State.Pid != 0 && exit.Pid != c.State.Pid
	if !c.Running() || earlierRun {
		unlock()
		return
	}

	// Prefer the exit file, which also reports an OOM kill. It is missing if the shim itself was killed.
	if recorded, err := shimdata.ReadExit(e.exitPath(id)); err == nil {
		exit = recorded
	}

	e.recordExit(ctx, c, exit)
	unlock()

	if c.HostConfig.AutoRemove && !c.State.Keep {
		e.autoRemove(ctx, id)
		return
	}

	e.restartByPolicy(ctx, id)
}

// exitUnknown is Docker's exit code for an exit that was not observed, such as in a reboot.
const exitUnknown = 255

func (e *Engine) exitPath(id string) string {
	return filepath.Join(e.cfg.containerDir(id), "exit.json")
}

// recordExit cleans up after an exited container, saves its state and notifies waiters. By then its log is complete.
// The caller holds the container's lock, unless the engine is still opening.
func (e *Engine) recordExit(ctx context.Context, c *ledger.Container, exit shimdata.Exit) {
	e.attachments.unblockOutput(c.ID)
	e.probes.Stop(c.ID)

	e.deleteTask(ctx, c.ID)
	_ = os.Remove(e.cfg.attachPath(c.ID)) // left behind if the shim was killed
	e.removeSecrets(c)

	exited := ledger.MarkExited(c, exit.Code, exit.At.UTC(), exit.OOMKilled)
	exited.State.Connections = e.countConnections(c)
	if err := e.saveRecord(ctx, exited, nil); err != nil {
		// Carry on, for example on a full disk. The next daemon detects the exit by itself.
		e.cfg.Log.Error("cannot record the exit of a container", "container", c.ID, "error", err)
	}

	networked := c.State.Sandbox.NetNS != ""
	if networked { // detach before publishing the exit: a replacement may need the ports
		if err := e.cfg.Sandboxes.Detach(ctx, c.ID); err != nil {
			e.cfg.Log.Warn("cannot detach a container from the network", "container", c.ID, "error", err)
		}
	}

	e.ledger.Put(exited, ledger.ExitActions(exited)...)
	e.unmountVolumes(c)
	e.releaseShm(c)
	if networked {
		e.ledger.ReportEndpoints(c.ID, c.State.Sandbox, engine.Sandbox{})
	}
}

// deleteTask deletes a container's task, if it has one. After a failure, the next start or removal tries again.
func (e *Engine) deleteTask(ctx context.Context, id string) {
	if err := e.tasks.Delete(ctx, id); err != nil {
		e.cfg.Log.Warn("cannot clean up after a container", "container", id, "error", err)
	}
}
