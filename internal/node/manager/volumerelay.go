package manager

import (
	"context"
	"io"
	"net/http"
	"slices"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/volume/keeper"
)

// All volumes that a manager relays share volumeRelayRate, in bytes a second, which leaves its links to heartbeats.
const (
	volumeRelayRate  = 10e6
	volumeRelayBurst = 256 << 10
)

// volumeRelay returns the handler that passes requests for a volume's data to its home, for nodes that cannot reach it.
func (m *Manager) volumeRelay() http.Handler {
	limiter := rate.NewLimiter(volumeRelayRate, volumeRelayBurst)

	return link.LongLived(func(w http.ResponseWriter, r *http.Request) {
		peer, _ := link.PeerFrom(r.Context())
		v, ok := store.Get[*cluster.Volume](m.store.Snapshot(), r.PathValue("id"))
		if !ok || !slices.Contains(keeper.Pullers(v), peer.NodeID) {
			http.Error(w, "that volume is not copied to node "+peer.NodeID, http.StatusForbidden)
			return
		}

		home, err := m.Reach(r.Context(), v.Home)
		if err != nil {
			rpc.RespondUnavailable(w, "the volume's home is not available: "+err.Error())
			return
		}

		r.Header.Set(keeper.HeaderPuller, peer.NodeID)
		proxy := rpc.NewProxy(home, keeper.PathData+v.ID)
		proxy.ModifyResponse = func(resp *http.Response) error {
			resp.Body = throttledBody{resp.Body, r.Context(), limiter}
			return nil
		}
		proxy.ServeHTTP(w, r)
	})
}

type throttledBody struct {
	io.ReadCloser
	ctx     context.Context
	limiter *rate.Limiter
}

func (b throttledBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p[:min(len(p), volumeRelayBurst)])
	if err == nil {
		err = b.limiter.WaitN(b.ctx, n)
	}
	return n, err
}
