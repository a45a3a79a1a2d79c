package containerd

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/engine/containerd/shims"
	"shoal.dev/shoal/internal/engine/ledger"
)

// launchTask saves c as running, creates and starts its task, and fills in its PID. On failure, no task is left.
func (e *Engine) launchTask(ctx context.Context, c *ledger.Container, req shims.Request) (err error) {
	defer func() {
		if err != nil {
			cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
			defer cancel()
			e.deleteTask(cleanupCtx, c.ID)
		}
	}()

	if err := e.createTask(ctx, c, req); err != nil {
		return err
	}
	if err := e.checkCreatedCommand(ctx, c.ID, req.Spec.Process); err != nil {
		return err
	}
	if err := e.sendLeases(ctx, c); err != nil {
		return err
	}

	e.connectPending(ctx, c.ID)
	c.State.Pid, err = e.tasks.Start(ctx, c.ID, "")
	if err != nil {
		return startError(err)
	}

	return nil
}

// createTask creates c's task. If c is meant for crun, runc takes over whenever crun cannot run it, so errors are
// always runc's. The container's command has not run by then.
func (e *Engine) createTask(ctx context.Context, c *ledger.Container, req shims.Request) error {
	// The writable layer has the mount points that an earlier run has created, whose mode runc would take too.
	crun.SetTmpfsModes(req.Spec.Mounts, imageLayerDirs(req.Rootfs))

	c.State.RuncReason = ""
	if !e.cfg.prefersCrun(c.HostConfig.Runtime) {
		return e.saveAndCreate(ctx, c, req)
	}

	crunErr := e.createWithCrun(ctx, c, req)
	if crunErr == nil || ctx.Err() != nil {
		return crunErr
	}

	reason, isRefusal := explainFallback(crunErr)
	c.State.Runtime, c.State.RuncReason = ocispec.DefaultRuntime, reason
	if err := e.saveAndCreate(ctx, c, req); err != nil {
		return err // the container is at fault, and not crun
	}

	if isRefusal {
		e.crunError.Store(&reason)
		e.cfg.Log.Info("using runc instead of crun", "container", c.ID, "reason", crunErr)
	}
	return nil
}

func (e *Engine) createWithCrun(ctx context.Context, c *ledger.Container, req shims.Request) error {
	spec, err := crun.Adapt(req.Spec, e.cfg.SystemdCgroup)
	if err != nil {
		return err
	}

	if !ocispec.HasHome(spec.Process, layerDirs(req.Rootfs)) {
		spec.Process = new(*spec.Process)
		spec.Process.Env = append(slices.Clip(spec.Process.Env), ocispec.FallbackHome)
	}

	c.State.Runtime = crun.Name
	req.Runtime = e.cfg.runtimeOptions(e.crunPath)
	req.Runtime.Root = filepath.Join(e.cfg.State, crun.Name)

	for {
		req.Spec = e.filters.Apply(spec)
		if req.Spec != nil {
			return e.saveAndCreate(ctx, c, req)
		}

		// crun compiles a seccomp profile only for a container. This one is replaced before it starts.
		req.Spec = spec
		if err := e.saveAndCreate(ctx, c, req); err != nil {
			return err
		}
		if err := e.filters.Learn(spec, filepath.Join(req.Runtime.Root, e.cfg.Namespace, c.ID)); err != nil {
			return err
		}
	}
}

// saveAndCreate creates a task in place of any that c has.
func (e *Engine) saveAndCreate(ctx context.Context, c *ledger.Container, req shims.Request) error {
	if err := e.tasks.Delete(ctx, c.ID); err != nil { // first, since it may write the exit file
		return startError(err)
	}
	if err := os.Remove(e.exitPath(c.ID)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// Save the running state before anything runs. If the daemon crashes from here on, reconcileRecord finds out how
	// far the start got. Execs need the process; the rest of the spec is in the task's bundle.
	if err := e.saveRecord(ctx, c, &specs.Spec{Process: req.Spec.Process}); err != nil {
		return err
	}

	if err := e.tasks.Create(ctx, req); err != nil {
		return startError(err)
	}
	return nil
}
