package node

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/previewcall"
	"shoal.dev/shoal/internal/node/rpc"
)

func TestAWorkerDoesNotServeAFormerManager(t *testing.T) {
	n := &localNode{}
	n.member.Store(&member{state: state{Managers: []swarm.Peer{{NodeID: "m1"}}}})
	ctx := link.WithPeer(t.Context(), link.Peer{NodeID: "m2", Role: swarm.NodeRoleManager})

	for path, want := range map[string]int{
		enginePrefix + "/containers/create": http.StatusForbidden,
		rpc.PathTaskHistory:                 http.StatusForbidden,
		rpc.PathPortReport:                  http.StatusForbidden,
		rpc.PathEdgeHealth:                  http.StatusForbidden,
		previewcall.Path:                    http.StatusForbidden,
		rpc.PathNetworkReport:               http.StatusForbidden,
		rpc.PathTunnelWatch:                 http.StatusForbidden,
		rpc.PathTunnelSend:                  http.StatusForbidden,
		rpc.PathSwitchCheck:                 http.StatusForbidden,
		"/tasklog/v1/read":                  http.StatusServiceUnavailable,
	} {
		w := httptest.NewRecorder()
		n.linkHandler().ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, path, nil))
		if w.Code != want {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}
