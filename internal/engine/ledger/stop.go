package ledger

import (
	"context"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
)

// killTimeout is how long a container may take to exit after SIGKILL.
const killTimeout = 30 * time.Second

// StopHooks holds the engine-specific operations needed to stop a container.
type StopHooks struct {
	// Save persists a container's record across daemon restarts. It may be nil.
	Save func(context.Context, *Container) error
	// Signal emits a kill event and signals the main process. It succeeds if the container has already exited.
	Signal func(context.Context, *Container, unix.Signal) error
}

// Stop implements [engine.Containers.Stop] using the engine's hooks.
func (l *Ledger) Stop(ctx context.Context, name string, o engine.StopOptions, hooks StopHooks) error {
	c, err := l.Find(name)
	if err != nil {
		return err
	}

	signal, grace, err := stopSettings(c, o)
	if err != nil {
		return err
	}

	wasRestarting := c.State.Status == container.StateRestarting
	c, err = l.recordUserStop(ctx, c, hooks)
	if err != nil || !c.Running() {
		if err == nil && wasRestarting {
			l.Report(c, "stop", nil)
		}

		return err
	}

	// Start waiting before sending the signal. The container's lock must not be held: the exit handler takes it.
	wctx, cancel := context.WithCancel(ctx)
	defer cancel()

	done, err := l.Wait(wctx, c.ID, container.WaitConditionNotRunning)
	if err != nil {
		return err
	}
	if err := hooks.Signal(ctx, c, signal); err != nil {
		return err
	}

	var deadline <-chan time.Time
	if grace >= 0 {
		deadline = time.After(grace)
	}

	select {
	case r := <-done:
		if r.Err != nil {
			return r.Err
		}
	case <-deadline:
		if err := hooks.Signal(ctx, c, unix.SIGKILL); err != nil {
			return err
		}
		if err := awaitKilled(c, done); err != nil {
			return err
		}
	}

	if updated, err := l.Find(c.ID); err == nil {
		l.Report(updated, "stop", nil)
	}

	return nil
}

// Kill implements [engine.Containers.Kill] using the engine's hooks.
func (l *Ledger) Kill(ctx context.Context, name, signal string, hooks StopHooks) error {
	if signal == "" {
		signal = "SIGKILL"
	}

	s, err := ParseSignal(signal)
	if err != nil {
		return err
	}

	c, err := l.Find(name)
	if err != nil {
		return err
	}
	if !c.Active() {
		return Errorf(errdefs.ErrConflict, "cannot kill container: %s: container %s is not running", name, c.ID)
	}

	if IsStopSignal(c, s) {
		c, err = l.recordUserStop(ctx, c, hooks)
		if err != nil || !c.Running() {
			return err
		}
	}

	if s != unix.SIGKILL {
		return hooks.Signal(ctx, c, s)
	}

	// Like Docker, wait for the container to exit after SIGKILL.
	done, err := l.Wait(ctx, c.ID, container.WaitConditionNotRunning)
	if err != nil {
		return err
	}
	if err := hooks.Signal(ctx, c, s); err != nil {
		return err
	}

	return awaitKilled(c, done)
}

func awaitKilled(c *Container, done <-chan engine.WaitResult) error {
	select {
	case r := <-done:
		return r.Err
	case <-time.After(killTimeout):
		return Errorf(context.DeadlineExceeded,
			"container %s is still running %s after it was killed", c.ID[:12], killTimeout)
	}
}

// recordUserStop durably marks c as stopped by a user, so that its restart policy does not restart it. It returns the
// updated container.
func (l *Ledger) recordUserStop(ctx context.Context, c *Container, hooks StopHooks) (*Container, error) {
	if !c.Active() || c.HostConfig.RestartPolicy.IsNone() {
		return c, nil
	}

	c, unlock, err := l.Lock(ctx, c.ID)
	if err != nil {
		return nil, err
	}
	defer unlock()

	if !c.Active() {
		return c, nil
	}

	updated := MarkStopped(c)
	if hooks.Save != nil {
		if err := hooks.Save(ctx, updated); err != nil {
			return nil, err
		}
	}

	l.Put(updated)
	return updated, nil
}

// Restart implements [engine.Lifecycle.Restart] with the Stop and Start methods of e.
func (l *Ledger) Restart(ctx context.Context, e engine.Containers, name string, o engine.StopOptions) error {
	c, unlock, err := l.Lock(ctx, name)
	if err != nil {
		return err
	}

	if c.Running() {
		updated := *c
		updated.State.Keep = true
		l.Put(&updated)
	}

	unlock()
	if err := e.Stop(ctx, c.ID, o); err != nil {
		return err
	}
	if err := e.Start(ctx, c.ID); err != nil {
		return err
	}

	if c, err := l.Find(c.ID); err == nil {
		l.Report(c, "restart", nil)
	}

	return nil
}
