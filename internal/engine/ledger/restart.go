package ledger

import (
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/health"
)

// Docker's restart backoff. It doubles with each restart and resets after a run of at least stableRunTime.
const (
	minRestartBackoff = 100 * time.Millisecond
	maxRestartBackoff = time.Minute
	stableRunTime     = 10 * time.Second
)

// Active reports whether the container is running or waiting to restart. The API shows both as running.
func (c *Container) Active() bool {
	return c.Running() || c.State.Status == container.StateRestarting
}

// StartedState returns the state of c after a start at now. A start by a user resets the restart count and backoff.
func (c *Container) StartedState(now time.Time, byPolicy bool) State {
	s := State{
		Status:     container.StateRunning,
		StartedAt:  now,
		FinishedAt: c.State.FinishedAt, // the previous exit time stays visible
	}
	if byPolicy {
		s.Restarts, s.Backoff = c.State.Restarts, c.State.Backoff
	}

	if check := health.FromConfig(c.Config); check != nil {
		s.Health = check.InitialHealth(c.State.Health)
	}

	return s
}

// MarkExited returns a copy of c after its process has exited. If the restart policy applies, the state is "restarting"
// and State.Backoff holds the delay.
func MarkExited(c *Container, code int, at time.Time, oom bool) *Container {
	updated := *c
	updated.State.Status = container.StateExited
	updated.State.Pid = 0
	updated.State.Sandbox = engine.Sandbox{}
	updated.State.ExitCode = code
	updated.State.FinishedAt = at
	updated.State.OOMKilled = oom
	if c.State.Stopped || !c.shouldRestart(code) {
		return &updated
	}

	updated.State.Backoff = min(2*c.State.Backoff, maxRestartBackoff)
	if c.State.Backoff == 0 || at.Sub(c.State.StartedAt) >= stableRunTime {
		updated.State.Backoff = minRestartBackoff
	}

	updated.State.Status = container.StateRestarting
	updated.State.Restarts++
	return &updated
}

// shouldRestart reports whether the restart policy applies to an exit with this code that no user caused.
func (c *Container) shouldRestart(code int) bool {
	switch p := c.HostConfig.RestartPolicy; {
	case p.IsAlways(), p.IsUnlessStopped():
		return true
	case p.IsOnFailure():
		return code != 0 && (p.MaximumRetryCount == 0 || c.State.Restarts < p.MaximumRetryCount)
	}
	return false
}

// MarkStopped returns a copy of c marked as stopped by a user. That cancels a pending restart and prevents another
// after the current run.
func MarkStopped(c *Container) *Container {
	updated := *c
	updated.State.Stopped = true
	if updated.State.Status == container.StateRestarting {
		updated.State.Status = container.StateExited
	}
	return &updated
}

// StartsWithDaemon reports whether an exited container should start when the daemon does. As in Docker, the "always"
// policy applies even after a user's stop, and "unless-stopped" does not.
func (c *Container) StartsWithDaemon() bool {
	if c.State.Status != container.StateExited || c.State.StartedAt.IsZero() {
		return false
	}
	p := c.HostConfig.RestartPolicy
	return p.IsAlways() || p.IsUnlessStopped() && !c.State.Stopped
}

// AwaitsRestart reports whether c is still waiting for the restart scheduled for planned, an earlier record of it.
// With c itself as planned, it reports whether any restart is pending.
func (c *Container) AwaitsRestart(planned *Container) bool {
	return c.State.Status == container.StateRestarting && c.State.FinishedAt.Equal(planned.State.FinishedAt)
}
