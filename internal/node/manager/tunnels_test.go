package manager

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

func TestTunnelObstacle(t *testing.T) {
	for want, change := range map[string]func(*cluster.Node){
		"":                             func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain },
		"is down":                      func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown },
		"is disconnected":              func(n *cluster.Node) { n.Status.State = swarm.NodeStateDisconnected },
		"has no data path address yet": func(n *cluster.Node) { n.DataPathAddr = netip.Addr{} },
	} {
		n := &cluster.Node{Level: cluster.Level, DataPathAddr: netip.MustParseAddr("192.0.2.1")}
		change(n)
		if got := tunnelObstacle(n, true); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestWorkersChecksOfTunnelsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handler := (&Manager{store: store.New()}).ownTunnelsHandler()
		ctx := link.WithPeer(t.Context(), link.Peer{NodeID: "w", Role: swarm.NodeRoleWorker})
		for i := range tunnelCheckBurst + 1 {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "POST", rpc.PathOwnTunnels, strings.NewReader("{}")))
			if (w.Code == http.StatusOK) != (i < tunnelCheckBurst) {
				t.Errorf("request %d: %d %s", i, w.Code, w.Body)
			}
		}
	})
}
