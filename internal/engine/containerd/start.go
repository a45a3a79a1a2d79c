package containerd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shims"
	"shoal.dev/shoal/internal/engine/ledger"
)

// startTimeout bounds a start. Cleanup after a failure gets its own cleanupTimeout, even if the caller has canceled.
const (
	startTimeout   = 2 * time.Minute
	cleanupTimeout = 30 * time.Second
)

const labelServiceID = "com.docker.swarm.service.id"

// Start implements engine.Containers.
func (e *Engine) Start(ctx context.Context, name string) error {
	c, unlock, err := e.ledger.Lock(ctx, name)
	if err != nil {
		return err
	}

	if c.State.Status == container.StatePaused {
		unlock()
		return ledger.Errorf(errdefs.ErrConflict, "cannot start a paused container, try unpause instead")
	}

	if c.Active() {
		unlock()
		return nil
	}

	err = e.startLocked(ctx, c, false)
	unlock()
	if err == nil {
		e.updateLinkedHosts(ctx, c.ID)
	}

	if err != nil && c.HostConfig.AutoRemove {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		e.autoRemove(cleanupCtx, c.ID)
	}

	return err
}

// startLocked starts c and records the outcome. The caller holds c's lock. byPolicy is true for an automatic restart.
func (e *Engine) startLocked(ctx context.Context, c *ledger.Container, byPolicy bool) error {
	if c.Damaged {
		return ledger.Errorf(errdefs.ErrConflict,
			"cannot start container %.12s: its record is damaged; remove it and create it again", c.ID)
	}

	ctx, cancel := context.WithTimeout(e.withNamespace(ctx), startTimeout)
	defer cancel()

	started := *c
	started.State = c.StartedState(time.Now().UTC(), byPolicy)
	if err := e.startTask(ctx, &started); err != nil {
		failed := *c
		if failed.State.Status == container.StateRestarting { // as in Docker, a failed restart is not retried
			failed.State.Status = container.StateExited
		}

		failed.State.Error = err.Error()
		failed.State.ExitCode = startExitCode(err)

		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()

		if c.UsesSandbox() {
			if cleanupErr := e.cfg.Sandboxes.Detach(cleanupCtx, c.ID); cleanupErr != nil {
				e.cfg.Log.Warn("cannot detach a container from the network", "container", c.ID, "error", cleanupErr)
			}

			e.ledger.ReportEndpoints(c.ID, started.State.Sandbox, engine.Sandbox{})
		}

		if saveErr := e.saveRecord(cleanupCtx, &failed, nil); saveErr != nil {
			e.cfg.Log.Warn("cannot record why a container did not start", "container", c.ID, "error", saveErr)
		}

		e.ledger.Put(&failed)
		e.dismissPending(c.ID)
		if !errdefs.IsUnavailable(err) { // after Unavailable, the caller may retry and needs the secrets
			e.removeSecrets(c)
		}

		return err
	}

	e.ledger.Put(&started, ledger.Action{Name: "start"})
	e.watchHealth(&started)
	e.shipper.Start(e.runCtx, &started)
	e.connectPending(ctx, c.ID) // clients that attached during the start
	return nil
}

// attachNetwork creates or updates the container's network sandbox.
func (e *Engine) attachNetwork(ctx context.Context, c *ledger.Container) (engine.Sandbox, error) {
	a, err := c.Attachment()
	if err != nil {
		return engine.Sandbox{}, err
	}

	s, err := e.cfg.Sandboxes.Attach(ctx, c.ID, a)
	if errdefs.IsConflict(err) {
		return s, fmt.Errorf("failed to set up container networking: "+
			"driver failed programming external connectivity on endpoint %s (%s): %w",
			c.Name, c.ID, err)
	}
	if err != nil {
		return s, fmt.Errorf("failed to set up container networking: %w", err)
	}

	return s, nil
}

// startTask creates and starts the containerd task for c, a private copy already marked as running, and fills in its
// sandbox and PID. On failure it undoes everything except the network attachment.
func (e *Engine) startTask(ctx context.Context, c *ledger.Container) (err error) {
	if err := e.ledger.CheckDonors(c); err != nil {
		return err
	}
	if _, err := e.cfg.runtimePath(c.HostConfig.Runtime); err != nil { // it may no longer be configured
		return err
	}
	if err := e.checkSecrets(c); err != nil {
		return err
	}
	if err := e.checkSources(ctx, c.Mounts); err != nil {
		return err
	}
	if err := e.checkHostMounts(ctx, c); err != nil {
		return err
	}

	rootfs, err := e.rootfsMounts(ctx, c)
	if err != nil {
		return err
	}

	if c.UsesSandbox() {
		sandbox, err := e.attachNetwork(ctx, c)
		if err != nil {
			return err
		}

		*c = *c.WithSandbox(sandbox)
		e.ledger.ReportEndpoints(c.ID, engine.Sandbox{}, c.State.Sandbox)
	}

	if c.HostConfig.NetworkMode.IsContainer() {
		err = e.inheritHostname(c)
	} else {
		err = e.writeEtcFiles(c)
	}
	if err != nil {
		return err
	}

	if err := e.mountShm(c); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			e.releaseShm(c)
		}
	}()

	finishMounts, err := e.mountVolumes(ctx, c)
	if err != nil {
		return err
	}
	defer func() { finishMounts(err == nil) }()

	opts, err := e.parseOptions(c.HostConfig)
	if err != nil {
		return err
	}

	spec, err := e.buildSpec(ctx, c, opts.spec, rootfs)
	if err != nil {
		return err
	}

	e.createMountPoints(c, spec.Mounts)
	e.exposeLayer(c.ID, rootfs)

	target, err := opts.log.Target(c)
	if err != nil {
		return err
	}

	target.Exit = e.exitPath(c.ID)
	target.Log = c.LogPath()
	target.Keep = e.kept.Keeps(c)
	e.kept.LimitTarget(&target)
	target.Attach = e.cfg.attachPath(c.ID)
	target.Stdin = c.Config.OpenStdin

	return e.launchTask(ctx, c, shims.Request{
		ID:      c.ID,
		Spec:    spec,
		Rootfs:  rootfs,
		Runtime: e.cfg.runtimeOptions(opts.runtimePath),
		Output:  target,
		Service: c.Config.Labels[labelServiceID],
	})
}

// rootfsMounts returns the mounts of the container's root filesystem. It creates the snapshot if a crash interrupted
// Create.
func (e *Engine) rootfsMounts(ctx context.Context, c *ledger.Container) ([]mount.Mount, error) {
	m, err := e.snapshots.Mounts(ctx, c.ID)
	if !errdefs.IsNotFound(err) {
		return m, err
	}

	img, err := e.images.FindByContainer(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := e.images.PrepareSnapshot(ctx, c.ID, img); err != nil {
		return nil, err
	}

	return e.snapshots.Mounts(ctx, c.ID)
}

// startError wraps runc's error as Docker does.
func startError(err error) error {
	text := strings.TrimSuffix(err.Error(), ": unknown")
	text = strings.Replace(text, "error during container init: exec: ", "exec: ", 1) // the same words with every runc
	class := error(errdefs.ErrInternal)
	if code := exitCodeForError(text); code == 126 || code == 127 {
		class = errdefs.ErrInvalidArgument
		if strings.Contains(text, `exec: "`) { // a mount or a working directory fails with the same codes
			class = engine.ErrNoProgram
		}
	}

	return ledger.Errorf(class, "failed to create task for container: %s", text)
}

func startExitCode(err error) int { return exitCodeForError(err.Error()) }

// exitCodeForError maps a start error to a shell's exit code, as Docker does: 127 if the command is not found, 126 if
// it cannot be executed, otherwise 128.
func exitCodeForError(text string) int {
	if strings.Contains(text, "unable to retrieve OCI runtime error") { // the runtime itself died
		return 128
	}

	for _, s := range []string{"executable file not found", "no such file or directory", "no such file"} {
		if strings.Contains(text, s) {
			return 127
		}
	}

	for _, s := range []string{"permission denied", "is a directory", "not a directory", "exec format error"} {
		if strings.Contains(text, s) {
			return 126
		}
	}

	return 128
}
