package manager

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// watchFeatureLevel fails, stopping the manager, if the swarm's feature level exceeds this version's. An older
// manager would drop the fields that it does not know.
func (m *Manager) watchFeatureLevel(ctx context.Context) error {
	w, snap := m.store.Watch()
	defer w.Close()

	for {
		if s := snap.Swarm(); s != nil && s.NeedsNewerVersion() {
			return fmt.Errorf(
				"the swarm's records are of feature level %d and this version of shoald knows level %d: "+
					"it is older than the swarm, install the newer one again", s.FeatureLevel(), cluster.Level)
		}
		if _, _, err := w.Next(ctx); err != nil {
			return nil // shutting down
		}

		snap = m.store.Snapshot()
	}
}

// checkFeatureLevel rejects a joining manager whose version is too old for the swarm.
func checkFeatureLevel(s *cluster.Swarm, role swarm.NodeRole, level int) error {
	level = max(level, 1)
	if role != swarm.NodeRoleManager || level >= s.FeatureLevel() {
		return nil
	}

	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
		"this node's version of Shoal supports feature level %d and the swarm's records are of level %d: "+
			"install a newer version to join as a manager", level, s.FeatureLevel()))
}
