package control

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Fork returns a Control that works on a copy of the swarm's records, including every acknowledged write. It
// validates and applies requests as c does, without affecting c.
func (c *Control) Fork(ctx context.Context) (*Control, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	// A change of a stack begins with the migration, which must not show in its plan.
	records := m.Store.Fork()
	if !snap.UpgradeIsFinished() && !m.IsFork() {
		if err := m.Migrations.Rehearse(ctx, records); err != nil {
			return nil, err
		}
	}

	forked, manager := c.WithStore(m, records)
	manager.isFork, manager.isDeploy = true, false
	return forked, nil
}

// IsFork reports whether m belongs to a dry run, whose writes are never committed; see [Control.Fork].
func (m *Manager) IsFork() bool { return m.isFork }

// WithStore returns a Control like c and its Manager, which is like m. Both work on other records, for a deploy: a
// stack's protection refuses none of their requests.
func (c *Control) WithStore(m *Manager, records *store.Store) (*Control, *Manager) {
	f := New(c.images)
	f.Helpers = c.Helpers
	f.Activate(&Manager{
		NodeID:           m.NodeID,
		Store:            records,
		ReadBarrier:      func(context.Context) error { return nil },
		Leader:           m.Leader,
		CheckDemote:      func(id string) error { return checkDemoteByRecords(records.Snapshot(), id) },
		HostPrefixes:     m.HostPrefixes,
		GatewayRoutes:    m.GatewayRoutes,
		CheckFloating:    m.CheckFloating,
		DNS:              m.DNS,
		DescribeImage:    m.DescribeImage,
		PullImage:        m.PullImage,
		DockerPorts:      m.DockerPorts,
		CheckNetworkName: m.CheckNetworkName,
		ListVolumes:      m.ListVolumes,
		isFork:           m.isFork,
		isDeploy:         true,
	})
	return f, f.manager.Load()
}

// checkDemoteByRecords stands in for [Manager.CheckDemote], which works only on the leader and knows nothing of a
// copy's earlier demotions.
func checkDemoteByRecords(snap *store.Snapshot, id string) error {
	remaining, reachable := 0, 0
	for n := range store.List[*cluster.Node](snap) {
		if n.ID == id || n.Spec.Role != swarm.NodeRoleManager || n.ManagerStatus == nil {
			continue
		}

		remaining++
		if n.Status.State == swarm.NodeStateReady {
			reachable++
		}
	}

	return CheckRemainingManagers(id, remaining, reachable)
}

// CheckRemainingManagers refuses the demotion of the manager id unless a majority of the others can be reached.
func CheckRemainingManagers(id string, remaining, reachable int) error {
	if remaining == 0 {
		return errdefs.ErrFailedPrecondition.WithMessage("attempting to demote the last manager of the swarm")
	}
	if need := remaining/2 + 1; reachable < need {
		return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
			"can't remove manager %s from the swarm: of the %d managers that would be left %d can be reached, "+
				"and a majority of %d is needed: bring managers back first", id, remaining, reachable, need))
	}

	return nil
}

// WithChecksOfRequests is [Control.WithStore] on m's own records, for writes that are no part of a deploy. Each passes
// the checks of a single request, such as a stack's protection.
func (c *Control) WithChecksOfRequests(m *Manager) (*Control, *Manager) {
	checked, manager := c.WithStore(m, m.Store)
	manager.isDeploy = false
	return checked, manager
}
