package link

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/pki"
)

var discardLog = slog.New(slog.DiscardHandler)

// testSwarm issues certificates from a swarm's CA.
type testSwarm struct {
	t  testing.TB
	id string
	ca *cluster.Authority
}

func newSwarm(t testing.TB, id string) *testSwarm {
	t.Helper()
	ca, err := pki.NewAuthority(time.Now().Add(-24 * time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return &testSwarm{t, id, ca}
}

// nodeAt returns an identity issued at the given time.
func (s *testSwarm) nodeAt(nodeID string, role swarm.NodeRole, validity time.Duration, at time.Time) *pki.Holder {
	s.t.Helper()
	key, csr, err := pki.NewRequest()
	if err != nil {
		s.t.Fatal(err)
	}

	cert, err := pki.Sign(s.ca, csr, pki.Peer{SwarmID: s.id, NodeID: nodeID, Role: role}, validity, at)
	if err != nil {
		s.t.Fatal(err)
	}

	id, err := pki.NewIdentity(key, cert, s.ca.Cert)
	if err != nil {
		s.t.Fatal(err)
	}

	return pki.NewHolder(id)
}

func (s *testSwarm) manager(id string) *pki.Holder {
	return s.nodeAt(id, swarm.NodeRoleManager, time.Hour, time.Now())
}

func (s *testSwarm) worker(id string) *pki.Holder {
	return s.nodeAt(id, swarm.NodeRoleWorker, time.Hour, time.Now())
}

// echoPeer responds with the identity of the request's sender.
var echoPeer = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	p, ok := PeerFrom(r.Context())
	if !ok {
		http.Error(w, "no peer", http.StatusInternalServerError)
		return
	}
	io.WriteString(w, p.SwarmID+"/"+p.NodeID+"/"+string(p.Role))
})

// startServer runs a server until the test ends.
func startServer(t testing.TB, c ServerConfig) *Server {
	t.Helper()
	if c.Listener == nil && c.ListenAddr == "" {
		c.ListenAddr = "127.0.0.1:0"
	}

	c.Log = discardLog
	s, err := NewServer(c)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})

	return s
}

func mustDial(t testing.TB, addr string, c DialConfig) *Link {
	t.Helper()
	c.Log = discardLog
	l, err := Dial(t.Context(), addr, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// get returns the body of a GET request over the link.
func get(t testing.TB, l *Link, path string) string {
	t.Helper()
	resp, err := l.Client().Get("http://peer" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}

	return string(b)
}

func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	deadline := time.After(time.Minute)
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !cond() {
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("never: %s", what)
		}
	}
}

// dropConnections closes every connection from the node.
func (s *Server) dropConnections(nodeID string) {
	s.closeIf(func(p Peer, _ string) bool { return p.NodeID == nodeID })
}
