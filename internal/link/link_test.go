package link

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/test/freeport"
)

func TestRequestsPassBothWaysAndNameThePeer(t *testing.T) {
	s := newSwarm(t, "sw1")
	srv := startServer(t, ServerConfig{Identity: s.manager("m1"), Handler: echoPeer})
	l := mustDial(t, srv.Addr().String(), DialConfig{Identity: s.worker("w1"), Handler: echoPeer})
	if got := get(t, l, "/"); got != "sw1/w1/worker" {
		t.Errorf("the manager sees %q", got)
	}

	if p := l.Peer(); p != (Peer{SwarmID: "sw1", NodeID: "m1", Role: swarm.NodeRoleManager}) {
		t.Errorf("the worker sees %+v", p)
	}

	eventually(t, "the link is known", func() bool { _, ok := srv.Link("w1"); return ok })
	serverLink, _ := srv.Link("w1")
	if got := get(t, serverLink, "/"); got != "sw1/m1/manager" {
		t.Errorf("the worker sees %q", got)
	}

	// The newest link is used, and the older one takes over when it closes.
	second := mustDial(t, srv.Addr().String(), DialConfig{Identity: s.worker("w1"), Handler: echoPeer})
	eventually(t, "both are known", func() bool { return len(srv.Links()) == 2 })
	if newest, _ := srv.Link("w1"); newest == serverLink {
		t.Error("Link did not return the newest link")
	}

	second.Close()
	eventually(t, "the older one counts again", func() bool { x, _ := srv.Link("w1"); return x == serverLink })
	srv.dropConnections("w1")
	<-l.Done()
	if err := l.Err(); err == nil || !strings.Contains(err.Error(), "the link to node m1 ended") {
		t.Errorf("Err: %v", err)
	}

	if _, err := l.Client().Get("http://peer/"); err == nil {
		t.Error("a request over an ended link went through")
	}
}

func TestWhoIsRefused(t *testing.T) {
	s, other := newSwarm(t, "sw1"), newSwarm(t, "sw2")
	m := s.manager("m1")
	gone := errors.New("node gone was removed from the swarm")
	srv := startServer(t, ServerConfig{Identity: m, Handler: echoPeer, Admit: func(p Peer) error {
		if p.NodeID == "gone" {
			return gone
		}

		return nil
	}})
	worker := startServer(t, ServerConfig{Identity: s.worker("w9"), Handler: echoPeer})
	sameRoot := &testSwarm{t, "sw3", s.ca}
	now := time.Now()
	mixed := func(h *pki.Holder) *pki.Holder { // trusts s and has a certificate of another swarm
		id := *h.Get()
		id.RootPEM, id.Roots, id.SwarmID = m.Get().RootPEM, m.Get().Roots, "sw1"
		return pki.NewHolder(&id)
	}

	tests := []struct {
		name string
		addr string
		id   *pki.Holder
		want []string
	}{
		{"no certificate", srv.Addr().String(), &pki.Holder{}, []string{"has no certificate"}},
		{"the client trusts another swarm", srv.Addr().String(), other.worker("w1"),
			[]string{srv.Addr().String(), "m1", "not of this swarm"}},
		{"the server trusts another swarm", srv.Addr().String(), mixed(other.worker("w1")),
			[]string{"refused this node", "not of this swarm"}},
		{"same root, other swarm", srv.Addr().String(), mixed(sameRoot.worker("w1")),
			[]string{"refused this node", "of swarm sw3, not of sw1"}},
		{"expired", srv.Addr().String(), s.nodeAt("w1", swarm.NodeRoleWorker, time.Hour, now.Add(-2*time.Hour)),
			[]string{"refused this node", "expired at", "it is"}},
		{"not yet valid", srv.Addr().String(), s.nodeAt("w1", swarm.NodeRoleWorker, 24*time.Hour, now.Add(3*time.Hour)),
			[]string{"refused this node", "valid only from", "it is", "clock"}},
		{"not admitted", srv.Addr().String(), s.worker("gone"), []string{"refused this node", gone.Error()}},
		{"a worker answers", worker.Addr().String(), s.worker("w1"), []string{"node w9 is not a manager"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l, err := Dial(t.Context(), tt.addr, DialConfig{Identity: tt.id, Log: discardLog})
			if err == nil {
				l.Close()
				t.Fatal("the connection was accepted")
			}

			for _, w := range tt.want {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("%q does not contain %q", err, w)
				}
			}
		})
	}

	if n := len(srv.Links()); n != 0 {
		t.Errorf("%d links", n)
	}
}

func TestTLSWithoutACertificateReachesNothing(t *testing.T) {
	s := newSwarm(t, "sw1")
	srv := startServer(t, ServerConfig{Identity: s.manager("m1"), Handler: echoPeer})
	for _, proto := range []string{protoLink, protoRaft, "h2", ""} {
		c := &tls.Config{InsecureSkipVerify: true}
		if proto != "" {
			c.NextProtos = []string{proto}
		}

		conn, err := tls.Dial("tcp", srv.Addr().String(), c)
		if err != nil {
			continue
		}

		conn.SetDeadline(time.Now().Add(10 * time.Second))
		if n, err := conn.Read(make([]byte, 1)); err == nil {
			t.Errorf("%q: %d bytes", proto, n)
		}

		conn.Close()
	}
}

func TestAnAddressThatDoesNotAnswerIsNamedWithTheTime(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts, but nothing responds
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	s := newSwarm(t, "sw1")
	tok, _ := pki.ParseToken(pki.NewToken(s.ca.Cert))
	closed := freeport.Address(t)
	for _, addr := range []string{l.Addr().String(), closed} {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		_, err1 := Dial(ctx, addr, DialConfig{Identity: s.worker("w1"), Log: discardLog})
		cancel()
		ctx, cancel = context.WithTimeout(t.Context(), 200*time.Millisecond)
		_, err2 := JoinDial(ctx, nil, addr, tok)
		cancel()
		for _, err := range []error{err1, err2} {
			if err == nil || !strings.Contains(err.Error(), addr) ||
				!strings.Contains(err.Error(), "did not answer (tried for ") {
				t.Errorf("%s: %v", addr, err)
			}
		}
	}
}

func TestJoining(t *testing.T) {
	s := newSwarm(t, "sw1")
	srv := startServer(t, ServerConfig{
		Identity: s.manager("m1"),
		Handler:  echoPeer,
		Join: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, ok := PeerFrom(r.Context()); ok {
				t.Error("an unauthenticated request carries a peer")
			}

			b, err := io.ReadAll(r.Body)
			if err != nil {
				http.Error(w, err.Error(), http.StatusRequestEntityTooLarge)
				return
			}

			if r.Method != http.MethodPost {
				w.WriteHeader(http.StatusMethodNotAllowed)
			}

			fmt.Fprintf(w, "%s %d", r.URL.Path, len(b))
		}),
	})

	tok, err := pki.ParseToken(pki.NewToken(s.ca.Cert))
	if err != nil {
		t.Fatal(err)
	}

	j, err := JoinDial(t.Context(), nil, srv.Addr().String(), tok)
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()

	if !bytes.Equal(j.RootPEM, s.ca.Cert) || j.Manager.NodeID != "m1" {
		t.Errorf("got %+v", j)
	}

	for range 2 { // the first connection and a new one
		resp, err := j.Client.Post("http://manager/join", "text/plain", strings.NewReader("abc"))
		if err != nil {
			t.Fatal(err)
		}

		b, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if string(b) != "/join 3" {
			t.Errorf("got %q", b)
		}

		j.Close()
	}

	resp, err := j.Client.Post("http://manager/join", "text/plain", bytes.NewReader(make([]byte, maxJoinBodyBytes+1)))
	if err == nil {
		resp.Body.Close()
		if resp.StatusCode != http.StatusRequestEntityTooLarge {
			t.Errorf("a large body: %s", resp.Status)
		}
	}

	var refused bool
	for range joinHostBurst + 20 {
		resp, err := j.Client.Get("http://manager/x")
		if err != nil {
			t.Fatal(err)
		}

		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		refused = refused || resp.StatusCode == http.StatusTooManyRequests
	}

	if !refused {
		t.Error("nothing was refused")
	}

	wrong := pki.Token{Digest: sha256.Sum256([]byte("x")), Secret: tok.Secret}
	_, err = JoinDial(t.Context(), nil, srv.Addr().String(), wrong)
	want := fmt.Sprintf("remote CA does not match fingerprint. Expected: %x", wrong.Digest)
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("wrong digest: %v", err)
	}

	// A man in the middle presents the right root with a certificate that the root did not sign.
	other := newSwarm(t, "sw1").manager("m1").Get()
	fake := *other
	fake.RootPEM = s.ca.Cert
	mitm := startServer(t, ServerConfig{Identity: pki.NewHolder(&fake), Handler: echoPeer})
	_, err = JoinDial(t.Context(), nil, mitm.Addr().String(), tok)
	if err == nil || !strings.Contains(err.Error(), "not of this swarm") {
		t.Errorf("man in the middle: %v", err)
	}
}

func TestEndlessTransfersStarveNoOne(t *testing.T) {
	s := newSwarm(t, "sw1")
	srv := startServer(t, ServerConfig{
		Identity: s.manager("m1"),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/endless" {
				_, _ = io.Copy(w, zeros{})
			}
		}),
	})
	l := mustDial(t, srv.Addr().String(), DialConfig{Identity: s.worker("w1")})

	var transfers sync.WaitGroup
	for range 3 {
		resp, err := l.Client().Get("http://peer/endless")
		if err != nil {
			t.Fatal(err)
		}

		transfers.Go(func() {
			defer resp.Body.Close()
			_, _ = io.Copy(io.Discard, resp.Body) // until the link is closed
		})
	}

	for range 10 {
		get(t, l, "/small")
	}

	l.Close()
	transfers.Wait()
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

func TestRaftLayer(t *testing.T) {
	s := newSwarm(t, "sw1")
	a := startServer(t, ServerConfig{Identity: s.manager("m1"), Handler: echoPeer})
	b := startServer(t, ServerConfig{Identity: s.manager("m2"), Handler: echoPeer, AdvertiseAddr: "203.0.113.7:2377"})
	w := startServer(t, ServerConfig{Identity: s.worker("w1"), Handler: echoPeer})
	la, lb := a.RaftLayer(), b.RaftLayer()
	if lb.Addr().String() != "203.0.113.7:2377" {
		t.Errorf("advertised %s", lb.Addr())
	}

	go func() {
		c, err := la.Accept()
		if err == nil {
			io.Copy(c, c)
			c.Close()
		}
	}()

	c, err := lb.Dial(raft.ServerAddress(a.Addr().String()), 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	c.Write([]byte("hello"))
	got := make([]byte, 5)
	if _, err := io.ReadFull(c, got); err != nil || string(got) != "hello" {
		t.Errorf("%q, %v", got, err)
	}

	if _, err := w.RaftLayer().Dial(raft.ServerAddress(a.Addr().String()), 5*time.Second); err == nil || !strings.Contains(err.Error(), "not a manager") {
		t.Errorf("a worker: %v", err)
	}

	a.dropConnections("m2")
	if _, err := c.Read(got); err == nil {
		t.Error("Disconnect left the connection open")
	}

	if err := la.Close(); err != nil {
		t.Fatal(err)
	}

	if _, err := la.Accept(); err == nil {
		t.Error("Accept after Close")
	}

	if a.RaftLayer() == la {
		t.Error("a closed layer was given out")
	}

	// The port still serves links.
	l := mustDial(t, a.Addr().String(), DialConfig{Identity: s.worker("w2")})
	if got := get(t, l, "/"); got != "sw1/w2/worker" {
		t.Errorf("got %q", got)
	}
}

func TestAPortInUseIsNamed(t *testing.T) {
	s := newSwarm(t, "sw1")
	a := startServer(t, ServerConfig{Identity: s.manager("m1")})
	_, err := NewServer(ServerConfig{ListenAddr: a.Addr().String(), Identity: s.manager("m1"), Log: discardLog})
	if err == nil || !strings.Contains(err.Error(), a.Addr().String()) ||
		!strings.Contains(err.Error(), "address already in use") {
		t.Errorf("got %v", err)
	}
}

func TestHeadersAreBounded(t *testing.T) {
	s := newSwarm(t, "sw1")
	srv := startServer(t, ServerConfig{Identity: s.manager("m1"), Handler: echoPeer})
	l := mustDial(t, srv.Addr().String(), DialConfig{Identity: s.worker("w1")})
	r, _ := http.NewRequest(http.MethodGet, "http://peer/", nil)
	r.Header.Set("X", strings.Repeat("x", 2*maxHeaderBytes))
	resp, err := l.RoundTrip(r)
	if err == nil {
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
			t.Errorf("got %s", resp.Status)
		}
	}

	if got := get(t, l, "/"); got != "sw1/w1/worker" {
		t.Errorf("the link is broken: %q", got)
	}
}

func TestMoreRequestsThanStreamsWait(t *testing.T) {
	s := newSwarm(t, "sw1")
	release := make(chan struct{})
	srv := startServer(t, ServerConfig{
		Identity: s.manager("m1"),
		Handler:  http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }),
	})

	l := mustDial(t, srv.Addr().String(), DialConfig{Identity: s.worker("w1")})
	var wg sync.WaitGroup
	for range maxStreams + 400 {
		wg.Go(func() {
			resp, err := l.Client().Get("http://peer/")
			if err != nil {
				t.Error(err)
				return
			}

			resp.Body.Close()
		})
	}

	eventually(t, "the link is known", func() bool { _, ok := srv.Link("w1"); return ok })
	serverLink, _ := srv.Link("w1")
	eventually(t, "all slots are taken", func() bool {
		serverLink.mu.Lock()
		defer serverLink.mu.Unlock()
		if len(serverLink.streams) > maxStreams+1 {
			t.Errorf("%d streams", len(serverLink.streams))
		}

		return len(serverLink.streams) >= maxStreams
	})

	close(release)
	wg.Wait()
}
