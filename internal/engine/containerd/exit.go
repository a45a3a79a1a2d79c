package containerd

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	apievents "github.com/containerd/containerd/api/events"
	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
)

// hasExited says whether a container's first process has ended, also in the moment before its end is recorded, in which the
// shim refuses everything in words of its own.
func (e *Engine) hasExited(c *ledger.Container) bool {
	if _, err := shimdata.ReadExit(e.exitPath(c.ID)); err == nil {
		return true
	}

	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", c.State.Pid))
	if err != nil {
		return true
	}

	// The state follows the program's name, which may hold anything, in parentheses (proc_pid_stat(5)).
	state := stat[bytes.LastIndexByte(stat, ')')+1:]
	return bytes.HasPrefix(state, []byte(" Z")) || bytes.HasPrefix(state, []byte(" X"))
}

// conflictIfExited is why something could not be done to a container that ran: err, or that it has ended.
func (e *Engine) conflictIfExited(c *ledger.Container, err error) error {
	if err == nil || !e.hasExited(c) {
		return err
	}
	return ledger.Errorf(errdefs.ErrConflict, "container %s is not running", c.ID)
}

// watchExits handles the ends of containers as their shims report them. Everything that ended before it listened is found
// by looking once more.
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
		case err := <-errs:
			if ctx.Err() != nil {
				return nil
			}

			return fmt.Errorf("containerd's events ended: %w", err)
		case <-ctx.Done():
			return nil
		}
	}
}

// handleExit is told that a container's process ended. It may be told more than once, and late.
func (e *Engine) handleExit(ctx context.Context, id string, exit shimdata.Exit) {
	c, unlock, err := e.ledger.Lock(ctx, id) // a start that is under way finishes first
	if err != nil {
		return
	}

	earlierRun := exit.Pid != 0 && c.State.Pid != 0 && exit.Pid != c.State.Pid
	if !c.Running() || earlierRun {
		unlock()
		return
	}

	// The shim's record also says whether the memory ran out; without one the shim itself was killed.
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

// Wait implements engine.Containers.
func (e *Engine) Wait(ctx context.Context, name string, on container.WaitCondition) (<-chan engine.WaitResult, error) {
	return e.ledger.Wait(ctx, name, on)
}

// exitUnknown is the exit code of a container of which nobody saw the end, as after a reboot. Docker's is the same.
const exitUnknown = 255

func (e *Engine) exitPath(id string) string {
	return filepath.Join(e.cfg.containerDir(id), "exit.json")
}

// recordExit records that a container has ended, after what it left was cleaned up and its log is complete, and tells
// everybody. The caller holds the container's lock, or nobody else knows of the container yet.
func (e *Engine) recordExit(ctx context.Context, c *ledger.Container, exit shimdata.Exit) {
	e.attachments.unblockOutput(c.ID)
	e.probes.Stop(c.ID)

	_, err := e.tasks.Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: c.ID})
	err = errgrpc.ToNative(err)
	if err != nil && !errdefs.IsNotFound(err) {
		// What remains of it would only hinder a next start, and that tries again.
		e.cfg.Log.Warn("cannot clean up after a container", "container", c.ID, "error", err)
	}

	_ = os.Remove(e.cfg.attachPath(c.ID)) // a shim that was killed leaves it
	e.removeSecrets(c)

	exited := ledger.Ended(c, exit.Code, exit.At.UTC(), exit.OOMKilled)
	if err := e.saveRecord(ctx, exited, nil); err != nil {
		// A disk that is full does not bring it back to life; the next daemon finds out by itself that it has ended.
		e.cfg.Log.Error("cannot record the end of a container", "container", c.ID, "error", err)
	}

	networked := c.State.Sandbox.NetNS != "" && e.cfg.Sandboxes != nil
	if networked { // before anybody hears of the end: who takes its place may want its ports
		if err := e.cfg.Sandboxes.Detach(ctx, c.ID); err != nil {
			e.cfg.Log.Warn("cannot detach a container from the network", "container", c.ID, "error", err)
		}
	}

	e.ledger.Put(exited, ledger.EndActions(exited)...)
	e.unmountVolumes(c)
	e.releaseShm(c)
	if networked {
		e.ledger.ReportEndpoints(c.ID, c.State.Sandbox, engine.Sandbox{})
	}
}
