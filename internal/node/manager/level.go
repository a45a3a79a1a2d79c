package manager

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/node/rpc"
)

// watchFeatureLevel fails, stopping the manager, if the swarm's feature level exceeds this version's. An older
// manager would drop the fields that it does not know.
func (m *Manager) watchFeatureLevel(ctx context.Context) error {
	w, snap := m.store.Watch()
	defer w.Close()

	for {
		if s := snap.Swarm(); s != nil && s.NeedsNewerVersion() {
			return fmt.Errorf(
				"the cluster state is at feature level %d and this version of shoald knows level %d: "+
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
	if s.IsSealed() && level < cluster.Level5 { // it would not confine its tasks, nor heed a place's mark
		return errdefs.ErrInvalidArgument.WithMessage("a restore or drill needs a newer version of Shoal on this node")
	}
	if role != swarm.NodeRoleManager || level >= s.FeatureLevel() {
		return nil
	}

	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
		"this node's version of Shoal supports feature level %d and the cluster state is at level %d: "+
			"install a newer version to join as a manager", level, s.FeatureLevel()))
}

type levelRequest struct{ Level int }

// TakeLevel has the leader run [store.Tx.TakeLevel], and waits for the result. A failure only leaves the level as it
// is, which the features that need it report themselves.
func (m *Manager) TakeLevel(ctx context.Context, level int) {
	if !m.store.Snapshot().MayTakeLevel(level) || !m.HasLeader() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, m.leaderWaitTime())
	defer cancel()

	var err error
	if m.raft.IsLeader() {
		err = m.writeLevel(ctx, level)
	} else {
		err = m.callLeader(ctx, pathLevel, levelRequest{level}, &struct{}{})
	}
	if err := errors.Join(err, m.readBarrier(ctx)); err != nil {
		m.log.Debug("cannot raise the feature level", "error", err)
	}
}

func (m *Manager) handleLevel(w http.ResponseWriter, r *http.Request) {
	var req levelRequest
	if rpc.ReadRequest(w, r, &req) {
		rpc.Respond(w, struct{}{}, m.writeLevel(r.Context(), req.Level))
	}
}

func (m *Manager) writeLevel(ctx context.Context, level int) error {
	_, err := m.store.Update(ctx, func(tx *store.Tx) error {
		tx.TakeLevel(level)
		return nil
	})
	return err
}
