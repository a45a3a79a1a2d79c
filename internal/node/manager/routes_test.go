package manager

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/once/oncetest"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

func TestOnlyChangesOfTheSwarmAreForwarded(t *testing.T) {
	for _, tc := range []struct {
		method, path string
		want         bool
	}{
		{"POST", "/v1.50/services/create", true},
		{"POST", "/services/web/update", true},
		{"DELETE", "/v1.56/services/web", true},
		{"POST", "/v1.56/nodes/n1/update", true},
		{"POST", "/swarm/update", true},
		{"POST", "/v1.56/secrets/create", true},
		{"DELETE", "/configs/a", true},
		{"GET", "/v1.56/secrets", false},
		{"GET", "/v1.56/services", false},
		{"POST", "/v1.56/swarm/init", false},
		{"POST", "/v1.56/swarm/join", false},
		{"POST", "/v1.56/swarm/leave", false},
		{"POST", "/v1.56/containers/create", false},
		{"POST", "/v1.56/images/create", false},
	} {
		if got := httpapi.NeedsOf(httptest.NewRequest(tc.method, tc.path, nil)).Leader; got != tc.want {
			t.Errorf("%s %s: %v", tc.method, tc.path, got)
		}
	}
}

func TestTokensMakeRoles(t *testing.T) {
	s := &cluster.Swarm{Level: cluster.Level}
	s.JoinTokens = swarm.JoinTokens{Worker: "SWMTKN-1-a-w", Manager: "SWMTKN-1-a-m"}
	for token, want := range map[string]swarm.NodeRole{"SWMTKN-1-a-w": "worker", "SWMTKN-1-a-m": "manager", "": "", "SWMTKN-1-a": ""} {
		role, err := roleForToken(s, token)
		if role != want || (err == nil) != (want != "") {
			t.Errorf("token %q: %s, %v", token, role, err)
		}

		if err != nil && token != "" && strings.Contains(err.Error(), token) {
			t.Errorf("the refusal shows the token: %v", err)
		}
	}
}

func TestAManagersRoutesAreForManagers(t *testing.T) {
	called := false
	m := &Manager{store: store.New()}
	h := m.managersOnly(func(http.ResponseWriter, *http.Request) { called = true })
	for _, role := range []swarm.NodeRole{"", swarm.NodeRoleWorker} {
		r := httptest.NewRequest("POST", rpc.PathIssue, nil)
		if role != "" {
			r = r.WithContext(link.WithPeer(r.Context(), link.Peer{NodeID: "w", Role: role}))
		}

		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code != http.StatusForbidden || called {
			t.Errorf("role %q: status %d", role, w.Code)
		}
	}
}

func TestNewNode(t *testing.T) {
	n, err := newNodeRecord("id", swarm.NodeRoleManager, &rpc.JoinRequest{AdvertiseAddr: "198.18.0.2:2377"})
	if err != nil {
		t.Fatal(err)
	}

	if n.Status.Addr != "198.18.0.2" || n.DataPathAddr != netip.MustParseAddr("198.18.0.2") ||
		n.ManagerStatus.Addr != "198.18.0.2:2377" ||
		n.Spec.Availability != swarm.NodeAvailabilityActive {
		t.Errorf("%+v", n)
	}

	if _, err := newNodeRecord("id", swarm.NodeRoleWorker, &rpc.JoinRequest{AdvertiseAddr: "example:2377"}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("host name instead of an IP address: %v", err)
	}
}

// A join that is retried after the leader died creates only one node.
func TestANodeJoinsOnce(t *testing.T) {
	m := newTestSwarm(t)
	joins := once.Request{ID: cluster.NewID(), Since: m.store.Index(), Attempt: 1}
	before := len(slices.Collect(store.List[*cluster.Node](m.store.Snapshot())))
	for range 2 {
		out, err := m.registerNode(oncetest.WithRequest(t.Context(), joins), &rpc.JoinRequest{
			Token:         m.store.Snapshot().Swarm().JoinTokens.Worker,
			AdvertiseAddr: "198.51.100.9:2377",
			CSR:           newCSR(t),
			Level:         cluster.Level,
		})
		if err != nil {
			t.Fatal(err)
		}

		if out.NodeID != joins.ID || out.Role != swarm.NodeRoleWorker || len(out.Cert) == 0 {
			t.Errorf("got %+v", out)
		}
	}

	if n := len(slices.Collect(store.List[*cluster.Node](m.store.Snapshot()))); n != before+1 {
		t.Errorf("%d nodes joined", n-before)
	}
}

func TestARemovedNodeIsNotAdmitted(t *testing.T) {
	s := store.New()
	store.NewLocal(s)
	worker := &cluster.Node{Level: cluster.Level}
	worker.ID, worker.Spec.Role = "w", swarm.NodeRoleWorker
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(worker))
		tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimRemoved("gone")}))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	m := &Manager{store: s}
	for _, tc := range []struct {
		peer link.Peer
		ok   bool
	}{
		{link.Peer{NodeID: "w", Role: swarm.NodeRoleWorker}, true},
		{link.Peer{NodeID: "gone", Role: swarm.NodeRoleWorker}, false},
		{link.Peer{NodeID: "new", Role: swarm.NodeRoleManager}, true},
	} {
		if err := m.admitPeer(tc.peer); (err == nil) != tc.ok {
			t.Errorf("%+v: %v", tc.peer, err)
		}
	}
}

func TestCompleteAddr(t *testing.T) {
	for _, tc := range [][3]string{
		{":2377", "198.18.0.2:5555", "198.18.0.2:2377"},
		{"198.18.0.3:2377", "198.18.0.2:5555", "198.18.0.3:2377"},
		{":4000", "198.18.0.2:5555", "198.18.0.2:4000"},
	} {
		if got := completeAddr(tc[0], tc[1]); got != tc[2] {
			t.Errorf("%s seen from %s: %s, want %s", tc[0], tc[1], got, tc[2])
		}
	}
}
