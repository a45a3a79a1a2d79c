package manager

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/consensus"
)

// retentionRetryInterval is the delay after a failure to apply the snapshot settings.
const retentionRetryInterval = 10 * time.Second

func retentionFromSpec(r swarm.RaftConfig) consensus.Retention {
	out := consensus.Retention{Interval: r.SnapshotInterval, Trailing: r.LogEntriesForSlowFollowers}
	if r.KeepOldSnapshots != nil {
		out.OldSnapshots = *r.KeepOldSnapshots
	}

	return out
}

// syncRetention applies the swarm's snapshot settings to this manager's log until ctx is done.
func (m *Manager) syncRetention(ctx context.Context) error {
	w, _ := m.store.Watch()
	defer w.Close()

	var have *consensus.Retention
	for {
		var retry <-chan time.Time
		if s := m.store.Snapshot().Swarm(); s != nil {
			if want := retentionFromSpec(s.Spec.Raft); have == nil || *have != want {
				if err := m.raft.SetRetention(want); err != nil {
					m.log.Warn("failed to apply the Raft snapshot settings",
						"node", m.cfg.NodeID, "error", err, "again", retentionRetryInterval)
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
