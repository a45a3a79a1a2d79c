package manager

import (
	"context"
	"io"
	"net/http"
	"net/http/httputil"
	"slices"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/volume/keeper"
)

// All volumes and images that a manager relays share dataRelayRate, in bytes a second, which leaves its links to
// heartbeats.
const (
	dataRelayRate  = 10e6
	dataRelayBurst = 256 << 10
)

// volumeRelay returns the handler that passes requests for a volume's data to its home, for nodes that cannot reach it.
func (m *Manager) volumeRelay(limiter *rate.Limiter) http.Handler {
	return link.LongLived(func(w http.ResponseWriter, r *http.Request) {
		peer, _ := link.PeerFrom(r.Context())
		v, ok := store.Get[*cluster.Volume](m.store.Snapshot(), r.PathValue("id"))
		if !ok || !slices.Contains(keeper.Pullers(v), peer.NodeID) {
			http.Error(w, "that volume is not copied to node "+peer.NodeID, http.StatusForbidden)
			return
		}

		home, err := m.Reach(r.Context(), v.Home)
		if err != nil {
			rpc.RespondUnavailable(w, "the volume's primary node is not available: "+err.Error())
			return
		}

		r.Header.Set(keeper.HeaderPuller, peer.NodeID)
		relayData(w, r, rpc.NewProxy(home, keeper.PathData+v.ID), limiter)
	})
}

// relayData serves a request by proxy, at the limiter's rate.
func relayData(w http.ResponseWriter, r *http.Request, proxy *httputil.ReverseProxy, limiter *rate.Limiter) {
	proxy.ModifyResponse = func(resp *http.Response) error {
		resp.Body = throttledBody{resp.Body, r.Context(), limiter}
		return nil
	}
	proxy.ServeHTTP(w, r)
}

type throttledBody struct {
	io.ReadCloser
	ctx     context.Context
	limiter *rate.Limiter
}

func (b throttledBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p[:min(len(p), dataRelayBurst)])
	if err == nil {
		err = b.limiter.WaitN(b.ctx, n)
	}
	return n, err
}
