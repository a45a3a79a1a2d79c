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

// Probed returns a copy of c with health h, and the events to emit for the change.
func Probed(c *Container, h *container.Health) (*Container, []Action) {
	n := *c
	n.State.Health = h
	if c.Health() == h.Status {
		return &n, nil
	}
	return &n, []Action{{Name: "health_status: " + string(h.Status)}}
}

// WaitHealth implements engine.Healths.
func (l *Ledger) WaitHealth(ctx context.Context, name string, known container.HealthStatus) (container.HealthStatus, error) {
	for {
		l.mu.Lock()
		e, err := l.find(name)
		if err != nil {
			l.mu.Unlock()
			return "", err
		}

		now := e.c.Health()
		name = e.c.ID // in case it is renamed
		if e.probed == nil {
			e.probed = make(chan struct{})
		}

		probed := e.probed

		l.mu.Unlock()

		if now != known {
			return now, nil
		}

		select {
		case <-probed:
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}

// notifyHealth wakes callers of WaitHealth. The ledger's mutex must be held.
func (e *entry) tellHealth() {
	if e.probed != nil {
		close(e.probed)
		e.probed = nil
	}
}

// inspectHealth returns a copy of c's health for `inspect`, or nil if it has none.
func healthShown(c *Container) *container.Health {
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

// Forget deletes a finished or never started exec instance without waiting for it to expire.
func (x *Execs) Forget(id string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.byID, id)
}
