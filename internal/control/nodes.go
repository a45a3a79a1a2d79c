package control

import (
	"context"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
)

// Nodes lists the swarm's nodes.
func (c *Control) Nodes(ctx context.Context, f map[string][]string) ([]swarm.Node, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	filter := filters(f)
	if err := filter.checkKeys("id", "name", "label", "node.label", "membership", "role"); err != nil {
		return nil, err
	}

	roles, err := filter.enumValues("role", "worker", "manager")
	if err != nil {
		return nil, err
	}

	memberships, err := filter.enumValues("membership", "accepted", "pending")
	if err != nil {
		return nil, err
	}

	view, out := visible.To(ctx), []swarm.Node{}
	for record := range visible.List[*cluster.Node](view, snap) {
		n := view.Node(record.Node) // a filter must match nothing that is hidden
		if filter.matchAny("id", prefixOf(n.ID)) &&
			filter.matchAny("name", prefixOf(n.Description.Hostname)) &&
			filter.matchLabels("node.label", n.Spec.Labels) &&
			filter.matchLabels("label", n.Description.Engine.Labels) &&
			matchesEnum(roles, string(n.Spec.Role)) &&
			matchesEnum(memberships, "accepted") {
			out = append(out, view.Node(m.inspectNode(record, isStale(ctx))))
		}
	}

	return out, nil
}

// Node returns a node. The reference "self" means this node.
func (c *Control) Node(ctx context.Context, ref string) (*swarm.Node, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	if ref == "self" {
		ref = m.NodeID
	}

	n, err := findRecord(snap, "node", ref, nodeName)
	if err != nil {
		return nil, err
	}

	out := visible.To(ctx).Node(m.inspectNode(n, isStale(ctx)))
	return &out, nil
}

// inspectNode returns the API representation of a node, with leadership and reachability filled in. If stale is set,
// no leader is tracking liveness, so the other nodes are shown as unknown.
func (m *Manager) inspectNode(n *cluster.Node, stale bool) swarm.Node {
	out := n.Clone().(*cluster.Node).Node
	if n.DiskFull > 0 && out.Status.Message == "" {
		out.Status.Message = fmt.Sprintf("the disk was found %d%% full: the node takes no new tasks", n.DiskFull)
	}

	if out.ManagerStatus != nil {
		out.ManagerStatus.Leader = m.Leader() == n.ID
		out.ManagerStatus.Reachability = swarm.ReachabilityReachable
		if n.Status.State != swarm.NodeStateReady {
			out.ManagerStatus.Reachability = swarm.ReachabilityUnreachable
		}
	}

	if stale && n.ID != m.NodeID {
		out.Status.State = swarm.NodeStateUnknown
		out.Status.Message = "the swarm has no leader; the node's last known state is " + string(n.Status.State)
		if out.ManagerStatus != nil {
			out.ManagerStatus.Reachability = swarm.ReachabilityUnknown
		}
	}

	return out
}

// UpdateNode replaces a node's labels, availability and role if version is current. A new role takes effect within
// seconds; see package node.
func (c *Control) UpdateNode(ctx context.Context, ref string, version uint64, spec swarm.NodeSpec) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	spec.Role = swarm.NodeRole(strings.ToLower(string(spec.Role)))
	spec.Availability = swarm.NodeAvailability(strings.ToLower(string(spec.Availability)))
	if err := checkAvailability(spec.Availability); err != nil {
		return err
	}

	node, err := findRecord(m.Store.Snapshot(), "node", ref, nodeName)
	if err == nil && node.Spec.Role == swarm.NodeRoleManager && spec.Role == swarm.NodeRoleWorker {
		select {
		case c.demoteSem <- struct{}{}:
			defer func() { <-c.demoteSem }()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		old, err := findRecord(tx.Snapshot, "node", ref, nodeName)
		if err != nil {
			return err
		}
		if old.Version.Index != version {
			return errOutOfSequence()
		}

		switch {
		case spec.Role != swarm.NodeRoleManager && spec.Role != swarm.NodeRoleWorker:
			return invalidArgument("invalid Role: %q", string(spec.Role))
		case spec.Role == swarm.NodeRoleWorker && old.Spec.Role == swarm.NodeRoleManager:
			if err := m.CheckDemote(old.ID); err != nil {
				return err
			}
		case spec.Role == swarm.NodeRoleManager && old.Spec.Role == swarm.NodeRoleWorker:
			if old.IsBehindNAT() {
				return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
					"node %s cannot become a manager: it is behind NAT at %s, and every node must be able to call a "+
						"manager; if its router forwards the swarm's ports, let it join again with --advertise-addr %[2]s",
					nodeName(old), old.Uplink.NAT.Outer))
			}
			if err := CheckManagerLevel(tx.Swarm(), nodeName(old), old.Level); err != nil {
				return err
			}
		}

		n := old.Clone().(*cluster.Node)
		n.Spec = spec
		tx.Write(store.PutSpec(n))
		return nil
	})
}

// RemoveNode removes a worker that is down or, with force, any worker. Its certificate is rejected from then on.
// RemoveNode therefore waits for a recent demotion to finish: the other managers may need the node's vote to remove
// it from the Raft group.
func (c *Control) RemoveNode(ctx context.Context, ref string, force bool) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	node, err := findRecord(m.Store.Snapshot(), "node", ref, nodeName)
	if err == nil && node.Spec.Role != swarm.NodeRoleManager && m.WaitDemoted != nil {
		if err := m.WaitDemoted(ctx, node.ID); err != nil {
			return err
		}
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		n, err := findRecord(tx.Snapshot, "node", ref, nodeName)
		if err != nil {
			return err
		}
		if n.Spec.Role == swarm.NodeRoleManager {
			return errdefs.ErrFailedPrecondition.WithMessage(
				"node " + n.ID + " is a cluster manager and is a member of the raft cluster. " +
					"It must be demoted to worker before removal")
		}
		if !force && (n.Status.State == swarm.NodeStateReady || n.IsStopped()) {
			return errdefs.ErrFailedPrecondition.WithMessage("node " + n.ID + " is not down and can't be removed")
		}
		if err := checkHoldsNoData(tx.Snapshot, n); err != nil && !force {
			return err
		}
		if err := checkHoldsNoLastImage(tx.Snapshot, n); err != nil && !force {
			return err
		}

		tx.Write(store.Delete(n))
		tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimRemoved(n.ID), Owner: n.ID, OwnerName: nodeName(n)}))
		releaseClaim(tx, cluster.ClaimNodeIndex(n.Index), n.ID)

		return nil
	})
}
