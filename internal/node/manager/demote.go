package manager

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

const (
	// removalDelay is how long demoted managers stay in the Raft group after the latest demotion. "node demote a b c"
	// sends one request per node, and the client may be talking to one of them.
	removalDelay = time.Second
	// removalRetryInterval is the delay after a failed removal from the Raft group.
	removalRetryInterval = time.Second
	// demotionTimeout bounds how long "node rm" waits for a demotion, which takes a little over removalDelay.
	demotionTimeout = 10 * time.Second
)

// checkDemotion returns an error if the swarm would have no quorum without the given manager. Managers that are
// already demoted do not count. It must run on the leader.
func (m *Manager) checkDemotion(id string) error {
	m.raft.WaitForContact()
	servers, err := m.raft.Servers()
	if err != nil {
		return err
	}

	snap := m.store.Snapshot()
	remaining, reachable := 0, 0
	for _, s := range servers {
		if s.ID == id || !s.Voter || isDemoted(snap, s.ID) {
			continue
		}

		remaining++
		if m.raft.Reachable(s.ID) {
			reachable++
		}
	}

	return control.CheckRemainingManagers(id, remaining, reachable)
}

// waitDemoted waits until a demoted node has left the Raft group. If this manager loses leadership first, the error
// makes the caller retry on the next leader.
func (m *Manager) waitDemoted(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, demotionTimeout)
	defer cancel()

	for {
		servers, err := m.raft.Servers()
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(servers, func(s consensus.Server) bool { return s.ID == id }) {
			return nil
		}
		if !m.raft.IsLeader() {
			return fmt.Errorf("node %s was not removed by this manager: %w", id, once.ErrUnknownOutcome)
		}

		select {
		case <-time.After(leaderPollInterval):
		case <-ctx.Done():
			return errdefs.ErrFailedPrecondition.WithMessage("node " + id + " is a cluster manager " +
				"and is a member of the raft cluster. It must be demoted to worker before removal")
		}
	}
}

// watchDemotions removes demoted managers from the Raft group. It runs on the leader. A demoted leader transfers
// leadership, and the next leader removes it.
func (m *Manager) watchDemotions(ctx context.Context) {
	w, _ := m.store.Watch()
	defer w.Close()

	known := 0
	due := time.After(removalDelay)
	for {
		select {
		case <-w.Ready():
			w.Take()
			if n := len(m.demotedMembers()); n != known {
				known = n
				due = time.After(removalDelay)
			}
		case <-due:
			due = nil
			if m.removeDemoted(ctx) {
				due = time.After(removalRetryInterval)
			}

			known = len(m.demotedMembers())
		case <-ctx.Done():
			return
		}
	}
}

// demotedMembers returns the demoted members of the Raft group in removal order: unreachable ones first, to preserve
// the quorum, and this manager last.
func (m *Manager) demotedMembers() []string {
	servers, err := m.raft.Servers()
	if err != nil {
		return nil // no longer the leader
	}

	snap := m.store.Snapshot()
	var out []string
	for _, s := range servers {
		if isDemoted(snap, s.ID) {
			out = append(out, s.ID)
		}
	}

	rank := func(id string) int {
		switch {
		case id == m.cfg.NodeID:
			return 2
		case m.raft.Reachable(id):
			return 1
		}

		return 0
	}

	slices.SortStableFunc(out, func(a, b string) int { return rank(a) - rank(b) })
	return out
}

// removeDemoted removes all demoted managers from the Raft group and reports whether any removal failed.
func (m *Manager) removeDemoted(ctx context.Context) (retry bool) {
	for _, id := range m.demotedMembers() {
		var err error
		if id == m.cfg.NodeID {
			err = m.raft.TransferLeadership(ctx)
		} else {
			err = m.removeMember(ctx, id)
		}

		if err != nil && ctx.Err() == nil {
			m.log.Warn("failed to remove a demoted manager", "node", id, "error", err, "again", removalRetryInterval)
			retry = true
		}
	}

	return retry
}

// removeMember removes a manager from the Raft group and clears the manager status in its record.
func (m *Manager) removeMember(ctx context.Context, id string) error {
	if err := m.raft.Remove(ctx, id); err != nil {
		return err
	}

	return m.setManagerStatus(ctx, id, nil)
}

func (m *Manager) setManagerStatus(ctx context.Context, id string, status *swarm.ManagerStatus) error {
	_, err := m.store.Update(ctx, func(tx *store.Tx) error {
		old, ok := store.Get[*cluster.Node](tx.Snapshot, id)
		if !ok || old.ManagerStatus == nil && status == nil {
			return nil
		}

		n := old.Clone().(*cluster.Node)
		n.ManagerStatus = status
		tx.Write(store.PutState(n))
		return nil
	})
	return err
}

// isDemoted reports whether the records show the node as a worker or as removed; it may still be in the Raft group. A
// node without a record may be joining, and does not count as demoted.
func isDemoted(snap *store.Snapshot, id string) bool {
	if node, ok := store.Get[*cluster.Node](snap, id); ok {
		return node.Spec.Role != swarm.NodeRoleManager
	}

	_, removed := store.Get[*cluster.Claim](snap, cluster.ClaimRemoved(id))
	return removed
}
