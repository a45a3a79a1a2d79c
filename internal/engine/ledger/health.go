package ledger

import (
	"context"

	"github.com/moby/moby/api/types/container"
)

// Health returns the container's health status, which is "none" if it has no health check or has never run.
func (c *Container) Health() container.HealthStatus {
	if c.State.Health == nil {
		return container.NoHealthcheck
	}
	return c.State.Health.Status
}

// WithHealth returns a copy of c with health h, and the events to emit for the change.
func WithHealth(c *Container, h *container.Health) (*Container, []Action) {
	updated := *c
	updated.State.Health = h
	if c.Health() == h.Status {
		return &updated, nil
	}
	return &updated, []Action{{Name: "health_status: " + string(h.Status)}}
}

// WaitHealth implements engine.HealthChecks.
func (l *Ledger) WaitHealth(
	ctx context.Context,
	name string,
	known container.HealthStatus,
) (container.HealthStatus, error) {
	for {
		l.mu.Lock()
		e, err := l.findLocked(name)
		if err != nil {
			l.mu.Unlock()
			return "", err
		}

		status := e.record.Health()
		name = e.record.ID // in case it is renamed
		if e.healthChanged == nil {
			e.healthChanged = make(chan struct{})
		}

		healthChanged := e.healthChanged
		l.mu.Unlock()

		if status != known {
			return status, nil
		}

		select {
		case <-healthChanged:
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}

// notifyHealth wakes callers of WaitHealth. The ledger's mutex must be held.
func (e *entry) notifyHealth() {
	if e.healthChanged != nil {
		close(e.healthChanged)
		e.healthChanged = nil
	}
}

// inspectHealth returns a copy of c's health for `inspect`, or nil if it has none.
func inspectHealth(c *Container) *container.Health {
	h := c.State.Health
	if h == nil {
		return nil
	}

	return &container.Health{
		Status:        h.Status,
		FailingStreak: h.FailingStreak,
		Log:           append([]*container.HealthcheckResult{}, h.Log...),
	}
}

// healthSummary returns c's health for `ps`.
func healthSummary(c *Container) *container.HealthSummary {
	s := &container.HealthSummary{Status: c.Health()}
	if h := c.State.Health; h != nil {
		s.FailingStreak = h.FailingStreak
	}
	return s
}
