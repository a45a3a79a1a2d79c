package manager

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/consensus"
)

// retentionRetryInterval is the wait after a change of the snapshots' settings that failed.
const retentionRetryInterval = 10 * time.Second

// retentionFromSpec is how the swarm wants its log kept.
func retentionFromSpec(r swarm.RaftConfig) consensus.Retention {
	out := consensus.Retention{Interval: r.SnapshotInterval, Trailing: r.LogEntriesForSlowFollowers}
	if r.KeepOldSnapshots != nil {
		out.OldSnapshots = *r.KeepOldSnapshots
	}
	return out
}

// syncRetention has this manager's log follow the swarm's settings until ctx ends.
func (m *Manager) syncRetention(ctx context.Context) error {
	w, _ := m.store.Watch()
	defer w.Close()
	var have *consensus.Retention
	for {
		var retry <-chan time.Time
		if s := m.store.Snapshot().Swarm(); s != nil {
			if want := retentionFromSpec(s.Spec.Raft); have == nil || *have != want {
				if err := m.raft.SetRetention(want); err != nil {
					m.log.Warn("the settings of the log's snapshots are not in effect", "node", m.cfg.NodeID, "error", err, "again", retentionRetryInterval)
					retry = time.After(retentionRetryInterval)
				} else {
					have = &want
				}
			}
		}

		select {
		case <-w.Ready():
			w.Take()
		case <-retry:
		case <-ctx.Done():
			return nil
		}
	}
}
