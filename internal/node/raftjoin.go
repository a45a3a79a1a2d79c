package node

import (
	"context"
	"errors"
	"time"
)

// resumeJoinRaft goes on with the way of a new manager into the consensus if a restart cut it off: the leader has taken out by
// then who did not come up with the log.
func (m *member) resumeJoinRaft(n *localNode) {
	if m.manager == nil || !m.manager.LacksVote() {
		return
	}

	n.log.Info("asking for the vote that this manager has not got yet", "node", m.state.NodeID)
	n.spawn(func(ctx context.Context) error {
		m.retryJoinRaft(ctx, n)
		return nil
	})
}

// rejoinRaft asks for the vote of a manager that hears of no leader, where the swarm, asked for another role, said that it
// counts on this manager. It may have been taken out of the consensus, as one that was demoted, and promoted again before
// it heard of that: no leader speaks to it then, and it does not know that it has to ask. Who has a vote keeps it.
func (m *member) rejoinRaft(ctx context.Context, n *localNode, roleErr error) {
	if m.manager == nil || !errors.Is(roleErr, errRoleNotGranted) {
		return
	}
	if m.manager.HasLeader() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, raftJoinTimeout)
	defer cancel()
	m.mu.Lock()
	st := m.state
	m.mu.Unlock()
	if err := m.manager.JoinRaft(ctx, st.Managers); err != nil {
		n.log.Debug("asking for the vote again", "node", st.NodeID, "error", err)
		return
	}

	n.log.Info("this manager has its vote again", "node", st.NodeID)
}

// retryJoinRaft takes a promoted node into the consensus, however often it has to ask.
func (m *member) retryJoinRaft(ctx context.Context, n *localNode) {
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, raftJoinTimeout)
		m.mu.Lock()
		st := m.state
		m.mu.Unlock()
		err := m.manager.JoinRaft(attemptCtx, st.Managers)
		cancel()
		if err == nil {
			return
		}

		n.log.Warn("joining the swarm's managers", "node", m.state.NodeID, "error", err, "again", roleRetryInterval)
		select {
		case <-time.After(roleRetryInterval):
		case <-m.done:
			return
		case <-ctx.Done():
			return
		}
	}
}
