package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// resumeJoinRaft restarts a Raft join that a daemon restart interrupted. By then the leader has removed the member
// that failed to catch up.
func (m *member) resumeJoinRaft(n *localNode) {
	if m.manager == nil || !m.manager.LacksVote() {
		return
	}

	n.log.Info("resuming an interrupted join of the Raft group", "node", m.state.NodeID)
	n.spawn(func(ctx context.Context) error {
		m.retryJoinRaft(ctx, n)
		m.requestRenewal() // the certificate may predate a demotion; see [pki.Peer]
		return nil
	})
}

// rejoinRaft asks to become a voter again if this manager knows no leader although the swarm refuses to make it a
// worker. It may have been demoted, removed from the Raft group and promoted again while unreachable, in which case
// no leader will ever contact it. For a voter the request is harmless.
func (m *member) rejoinRaft(ctx context.Context, n *localNode, roleErr error) {
	if m.manager == nil || !errors.Is(roleErr, errRoleNotGranted) {
		return
	}
	if m.manager.HasLeader() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, raftJoinTimeout)
	defer cancel()

	st := m.copyState()
	candidates := slices.Clone(st.Managers)
	for _, addr := range m.nextFallbackAddrs() { // the managers may have changed meanwhile
		candidates = append(candidates, swarm.Peer{Addr: addr})
	}

	if err := m.manager.JoinRaft(ctx, candidates); err != nil {
		n.log.Debug("failed to rejoin the Raft group", "node", st.NodeID, "error", err)
		return
	}

	m.requestRenewal() // as in resumeJoinRaft
	n.log.Info("this manager rejoined the Raft group", "node", st.NodeID)
}

// retryJoinRaft tries to join the Raft group until it succeeds or the membership stops.
func (m *member) retryJoinRaft(ctx context.Context, n *localNode) {
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, raftJoinTimeout)
		err := m.manager.JoinRaft(attemptCtx, m.copyState().Managers)
		cancel()
		if err == nil {
			return
		}

		n.log.Warn("failed to join the Raft group", "node", m.state.NodeID, "error", err, "again", roleRetryInterval)
		select {
		case <-time.After(roleRetryInterval):
		case <-m.done:
			return
		case <-ctx.Done():
			return
		}
	}
}
