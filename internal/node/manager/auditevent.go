package manager

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	pathAuditEvent = "/manager/v1/audit-event" // audit.Limited

	// auditEventTimeout is how long a request can wait for its entry.
	auditEventTimeout = 2 * time.Second
)

// RecordEvent has the leader add an entry to the audit log, unless the log has enough of its kind. It only logs a
// failure, since an admin needs the swarm's keys most when the swarm is broken.
func (m *Manager) RecordEvent(ctx context.Context, event audit.Limited) {
	snap := m.store.Snapshot()
	if event.Room(snap) == 0 || !m.HasLeader() {
		return
	}

	// A client must not avoid its entry by hanging up.
	ctx = once.WithoutRequest(roles.WithoutPerson(context.WithoutCancel(ctx)))
	ctx, cancel := context.WithTimeout(ctx, auditEventTimeout)
	defer cancel()

	local := func(ctx context.Context) error { return m.cfg.Control.RecordEvent(ctx, event) }
	if err := m.runOnLeader(ctx, local, pathAuditEvent, &event, &struct{}{}); err != nil {
		e := event.Entry
		m.log.Warn("cannot write to the audit log", "who", e.Who, "action", e.Action, "object", e.Object, "error", err)
	}
}
