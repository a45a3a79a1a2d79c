package node

import (
	"context"
	"errors"
	"time"
)

// resumeVote goes on with the way of a new manager into the consensus if a restart cut it off: the leader has taken out by
// then who did not come up with the log.
func (m *member) resumeVote(n *Node) {
	if m.manager == nil || !m.manager.LacksVote() {
		return
	}

	n.log.Info("asking for the vote that this manager has not got yet", "node", m.st.NodeID)
	n.run(func(ctx context.Context) error {
		m.enlistLater(ctx, n)
		return nil
	})
}

// voteAgain asks for the vote of a manager that hears of no leader, where the swarm, asked for another role, said that it
// counts on this manager. It may have been taken out of the consensus, as one that was demoted, and promoted again before
// it heard of that: no leader speaks to it then, and it does not know that it has to ask. Who has a vote keeps it.
func (m *member) voteAgain(ctx context.Context, n *Node, refusal error) {
	if m.manager == nil || !errors.Is(refusal, errCountedOn) {
		return
	}
	if m.manager.HasLeader() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, enlistTimeout)
	defer cancel()
	m.mu.Lock()
	st := m.st
	m.mu.Unlock()
	if err := m.manager.JoinRaft(ctx, st.Managers); err != nil {
		n.log.Debug("asking for the vote again", "node", st.NodeID, "error", err)
		return
	}

	n.log.Info("this manager has its vote again", "node", st.NodeID)
}

// enlistLater takes a promoted node into the consensus, however often it has to ask.
func (m *member) enlistLater(ctx context.Context, n *Node) {
	for {
		try, cancel := context.WithTimeout(ctx, enlistTimeout)
		m.mu.Lock()
		st := m.st
		m.mu.Unlock()
		err := m.manager.JoinRaft(try, st.Managers)
		cancel()
		if err == nil {
			return
		}

		n.log.Warn("joining the swarm's managers", "node", m.st.NodeID, "error", err, "again", roleAgain)
		select {
		case <-time.After(roleAgain):
		case <-m.done:
			return
		case <-ctx.Done():
			return
		}
	}
}
