package node

import (
	"context"
	"os"
	"time"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/monitor/reminder"
)

// envHostReminders, with the value "off", turns off the reminders about this host's software. It is for hosts that
// another tool keeps up to date, and for tests, which must depend neither on the date nor on the machine.
const envHostReminders = "SHOAL_HOST_REMINDERS"

// newMaintenanceCheck returns the [Machine.Maintenance] of a real host. Call it when the daemon starts.
func newMaintenanceCheck() func() usage.Maintenance {
	if os.Getenv(envHostReminders) == "off" {
		return nil
	}

	host := doctor.ThisHost()
	releasedAt, _ := time.Parse(time.RFC3339, release.CommitTime()) // a plain `go build` has no date
	rootsAtStart := host.RootsChangedAt()                           // Go reads the root CAs once per process
	return func() usage.Maintenance {
		return usage.Maintenance{
			ReleasedAt:  releasedAt,
			NeedsReboot: host.NeedsReboot(),
			HasNewRoots: !host.RootsChangedAt().Equal(rootsAtStart),
		}
	}
}

func (m *Machine) checkMaintenance() usage.Maintenance {
	if m.Maintenance == nil {
		return usage.Maintenance{}
	}
	return m.Maintenance()
}

// reminderFindings returns a warning for each reminder about this host and, on a manager, about the cluster state.
func (n *localNode) reminderFindings(ctx context.Context) (findings []doctor.Finding) {
	host := map[string]usage.Maintenance{n.describe(ctx).Hostname: n.machine.checkMaintenance()}
	due := reminder.ForHosts(host, n.machine.now())
	if m := n.manager(); m != nil && m.Store().Snapshot().Swarm() != nil {
		due = append(due, reminder.ForState(m.Store().Snapshot(), m.Store().Now())...)
	}

	for _, r := range due {
		findings = append(findings, doctor.Finding{
			Check:  r.Topic,
			Level:  doctor.Warning,
			Found:  r.Text,
			Remedy: r.Command,
		})
	}
	return findings
}
