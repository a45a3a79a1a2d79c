package control

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
)

// detachTimeout is how long RemoveNetwork waits for containers to detach. A node releases an attachment one second
// after its container exits; see package attach.
const detachTimeout = 3 * time.Second

// attachCleanupTimeout bounds the removal of an attachment that got no address.
const attachCleanupTimeout = 5 * time.Second

// Attach attaches a container on the given node to an attachable network and waits for its address. The container's
// other attachments to that network are released. It must run on the leader.
func (c *Control) Attach(ctx context.Context, nodeID string, r cluster.AttachRequest) (*cluster.Attachment, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return nil, err
	}
	if r.TaskID == "" || r.ContainerID == "" || len(r.Names) == 0 {
		return nil, invalidArgument("an attachment needs an ID, a container and its name")
	}

	id := ""
	if err := m.Update(ctx, func(tx *store.Tx) (err error) {
		id, err = ensureAttachment(tx, nodeID, r, m.Store.Now())
		return err
	}); err != nil {
		return nil, err
	}

	a, err := m.waitAttached(ctx, id)
	if err != nil {
		cleanupCtx, cancel := context.WithTimeout(once.WithoutRequest(context.WithoutCancel(ctx)), attachCleanupTimeout)
		defer cancel()
		_ = c.Detach(cleanupCtx, nodeID, []string{id}) // if this fails, the node releases the unused attachment
	}

	return a, err
}

// ensureAttachment reuses or creates the task for r and returns its ID.
func ensureAttachment(tx *store.Tx, nodeID string, r cluster.AttachRequest, now time.Time) (id string, err error) {
	n, err := findRecord(tx.Snapshot, "network", r.Network, networkName)
	if err != nil {
		return "", err
	}
	if !n.Spec.Attachable || n.Spec.Ingress {
		return "", errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf("network %s not manually attachable", r.Network))
	}

	node, ok := store.Get[*cluster.Node](tx.Snapshot, nodeID)
	if !ok {
		return "", notFound("node", nodeID)
	}
	if n.Encrypted() && !node.Encryption.Available() {
		return "", invalidArgument("network %s is encrypted, which is not possible on this node: %s",
			n.Spec.Name, node.Encryption.UnavailableReason())
	}

	for t := range tx.TasksByNode(nodeID) {
		sameContainer := t.IsAttachment() && t.Spec.NetworkAttachmentSpec.ContainerID == r.ContainerID
		if !sameContainer || !slices.Contains(cluster.SwarmNetworkIDs(&t.Spec), n.ID) {
			continue
		}

		existing := cluster.Attachment{Addr: t.Address(n.ID), Addr6: t.Address6(n.ID)}
		reusable := t.ID == r.TaskID || !r.Anew && existing.MatchesAddrs(r.Addr, r.Addr6)
		if id != "" || !reusable {
			tx.Write(store.Delete(t))
			continue
		}

		id = t.ID
		if !slices.Equal(t.Spec.Networks[0].Aliases, r.Names) {
			c := t.Clone().(*cluster.Task)
			c.ServiceName = r.Names[0]
			c.Spec.Networks[0].Aliases = r.Names
			tx.Write(store.PutSpec(c))
		}
	}

	if id != "" {
		return id, nil
	}

	t := &cluster.Task{ServiceName: r.Names[0], Asked: r.Addr, Asked6: r.Addr6}
	t.ID = r.TaskID
	t.NodeID = nodeID
	t.DesiredState = swarm.TaskStateRunning
	t.Status = swarm.TaskStatus{State: swarm.TaskStateNew, Message: "created", Timestamp: now}
	t.Spec.Runtime = swarm.RuntimeNetworkAttachment
	t.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: r.ContainerID}
	t.Spec.Networks = []swarm.NetworkAttachmentConfig{{Target: n.ID, Aliases: r.Names}}
	tx.Write(store.Create(t))
	return t.ID, nil
}

// waitAttached waits until the attachment has an address or the allocation has failed.
func (m *Manager) waitAttached(ctx context.Context, taskID string) (*cluster.Attachment, error) {
	ctx, cancel := context.WithTimeout(ctx, updateTimeout)
	defer cancel()

	for {
		snap := m.Store.Snapshot()
		t, ok := store.Get[*cluster.Task](snap, taskID)
		switch {
		case !ok:
			return nil, errdefs.ErrUnavailable.WithMessage("the attachment was released concurrently")
		case t.Status.State == swarm.TaskStateRunning:
			a, _ := t.Attachment()
			return &a, nil
		case t.Status.Err != "":
			return nil, invalidArgument("%s", t.Status.Err)
		}

		if err := m.Store.WaitIndex(ctx, snap.Index()+1); err != nil {
			return nil, errdefs.ErrUnavailable.WithMessage("the swarm did not allocate an address in time: " + NoLeader)
		}
	}
}

// Detach releases attachments of a node's containers, ignoring unknown IDs. It must run on the leader.
func (c *Control) Detach(ctx context.Context, nodeID string, taskIDs []string) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		for _, id := range taskIDs {
			if t, ok := store.Get[*cluster.Task](tx.Snapshot, id); ok && t.IsAttachment() && t.NodeID == nodeID {
				tx.Write(store.Delete(t))
			}
		}

		return nil
	})
}

// waitDetached waits up to detachTimeout for a network to have no attachments.
func (m *Manager) waitDetached(ctx context.Context, ref string) {
	ctx, cancel := context.WithTimeout(ctx, detachTimeout)
	defer cancel()

	for {
		snap := m.Store.Snapshot()
		n, err := findVisible(ctx, snap, "network", ref, networkName)
		if err != nil || !n.Spec.Attachable || !hasAttachments(snap, n.ID) {
			return
		}
		if err := m.Store.WaitIndex(ctx, snap.Index()+1); err != nil {
			return
		}
	}
}

func hasAttachments(snap *store.Snapshot, networkID string) bool {
	for t := range snap.AttachedTasks() {
		if t.IsAttachment() && t.Address(networkID).IsValid() {
			return true
		}
	}
	return false
}
