package machines

import (
	"context"
	"fmt"
	"maps"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
)

// engineLabels returns the labels that `up` gives the machine.
func (m *machine) engineLabels() map[string]string {
	if m.serverID == "" {
		return zoneLabels(m.zone)
	}

	labels := map[string]string{cloudinfo.LabelInstance: m.serverID}
	maps.Copy(labels, zoneLabels(m.zone))
	return labels
}

// followCloudRole gives a machine of an Auto Scaling group the role of its group, which its IAM role is made for.
func (m *machine) followCloudRole() error {
	if m.cloudRole == "" || !m.isBare() {
		return nil
	}
	if m.role != "" && m.role != m.cloudRole {
		return fmt.Errorf("its Auto Scaling group makes it a %s; remove role=%s", m.cloudRole, m.role)
	}

	m.role = m.cloudRole
	return nil
}

// ensureJoined adds the machine to s. A machine of an Auto Scaling group also joins by itself, and may be faster.
func (m *machine) ensureJoined(ctx context.Context, s *swarmView) error {
	if m.cloudRole == "" {
		return m.join(ctx, s)
	}

	return setup.Poll(ctx, defaultStartTimeout, func(ctx context.Context) error {
		if err := m.refreshMembership(ctx); err != nil {
			return err
		}
		if m.membership.LocalNodeState == swarm.LocalNodeStateActive {
			return nil
		}
		return m.join(ctx, s)
	})
}

// mayResumeCloudRestore reports whether a restore has found a swarm on machines of an Auto Scaling group. Machines that
// the user has not named join such a swarm too, so only [upRun.checkRestoreContinues] can tell where it came from.
func (u *upRun) mayResumeCloudRestore() bool {
	m := u.firstManager()
	return u.restore.IsWanted() && m != nil && m.cloudRole != ""
}
