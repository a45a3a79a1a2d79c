package manager

import (
	"net/http"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/imageshare"
	"shoal.dev/shoal/internal/node/rpc"
)

// imageLeader returns the handler for the nodes' questions about images. A follower forwards them, once.
func (m *Manager) imageLeader() http.Handler {
	leader := imageshare.NewLeader(m.store, m.Reach)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		peer, _ := link.PeerFrom(r.Context())
		nodeID := r.Header.Get(imageshare.HeaderNode)
		isForwarded := nodeID != "" && m.IsManager(peer)
		if !isForwarded {
			nodeID = peer.NodeID
			m.WaitForLeader(r.Context(), m.leaderWaitTime())
		}

		switch {
		case m.raft.IsLeader():
			leader.Serve(w, r, nodeID)
		case isForwarded:
			rpc.RespondUnavailable(w, control.NoLeader)
		default:
			r.Header.Set(imageshare.HeaderNode, nodeID)
			rpc.NewProxy(leaderTransport{m}, r.URL.Path).ServeHTTP(w, r)
		}
	})
}

// imageRelay returns the handler that passes requests for blobs to a source, for nodes that cannot reach it. The
// source checks the grant.
func (m *Manager) imageRelay(limiter *rate.Limiter) http.Handler {
	return link.LongLived(func(w http.ResponseWriter, r *http.Request) {
		source, err := m.Reach(r.Context(), r.PathValue("node"))
		if err != nil {
			rpc.RespondUnavailable(w, "the image's source is not available: "+err.Error())
			return
		}

		path, ok := imageshare.BlobPath(r.PathValue("image"), r.PathValue("blob"))
		if !ok {
			http.Error(w, "invalid digest", http.StatusBadRequest)
			return
		}

		peer, _ := link.PeerFrom(r.Context())
		r.Header.Set(imageshare.HeaderNode, peer.NodeID)
		relayData(w, r, rpc.NewProxy(source, path), limiter)
	})
}
