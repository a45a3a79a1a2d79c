package control

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/reminder"
)

// Reminders lists the maintenance that is due.
func (c *Control) Reminders(ctx context.Context) ([]cluster.Reminder, error) {
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return nil, err
	}

	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	return reminder.ForSwarm(snap, m.LatestUsage(), m.Store.Now()), nil
}

// LatestUsage returns the latest report of each node by its ID, or nil.
func (m *Manager) LatestUsage() map[string]*usage.Report {
	if m.UsageReports == nil {
		return nil
	}
	return m.UsageReports()
}

// LatestRequests returns what the edges have counted in the [usage.RecentWindow], which may be nothing.
func (m *Manager) LatestRequests() usage.RequestSums {
	if m.RecentRequests == nil {
		return usage.RequestSums{}
	}
	return m.RecentRequests()
}
