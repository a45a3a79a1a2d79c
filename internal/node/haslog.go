package node

import (
	"context"
)

// recordHasLog sets HasLog in state.json once the Raft log has an entry, so that a lost log is detected at startup.
// Otherwise the manager would start afresh, forgetting its votes and acknowledged entries, and the swarm's founder
// would see an empty swarm.
func (m *member) recordHasLog(ctx context.Context, n *localNode) error {
	w, _ := m.manager.Store().Watch()
	defer w.Close()

	for {
		if m.manager.HasLog() {
			err := m.saveHasLog()
			if err == nil {
				return nil
			}

			n.log.Warn("failed to record that this manager has a Raft log", "node", m.state.NodeID, "error", err)
		}

		select {
		case <-w.Ready():
			w.Take()
		case <-ctx.Done():
			return nil
		}
	}
}

func (m *member) saveHasLog() error {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.state.HasLog {
		return nil
	}

	next := m.state
	next.HasLog = true
	if err := next.save(m.dir); err != nil {
		return err
	}

	m.state.HasLog = true
	return nil
}
