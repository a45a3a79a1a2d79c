package manager

import (
	"net/http"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/volume/homes"
)

// handleVolumeHomes serves [rpc.PathVolumeHomes] to a worker that creates a standalone container.
func (m *Manager) handleVolumeHomes(w http.ResponseWriter, r *http.Request) {
	peer, _ := link.PeerFrom(r.Context())
	snap := m.store.Snapshot()
	if _, ok := store.Get[*cluster.Node](snap, peer.NodeID); !ok {
		rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("node "+peer.NodeID+" is not part of the swarm"))
		return
	}

	var name string
	if rpc.ReadRequest(w, r, &name) {
		rpc.Respond(w, homes.FindElsewhere(snap, name, peer.NodeID), nil)
	}
}
