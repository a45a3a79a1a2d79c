//go:build !race

package imageshare

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
)

// testSwarm connects the nodes of records by real links on pipes. Every image is one blob, its root.
type testSwarm struct {
	records
	leader atomic.Pointer[Leader] // nil while it does not answer
	nodes  map[string]*testNode
}

// inSwarm runs f in a bubble. yamux keeps timers in a global pool, which two collections empty.
func inSwarm(t *testing.T, f func(*testSwarm)) {
	emptyPools := func() {
		runtime.GC()
		runtime.GC()
	}

	emptyPools()
	defer emptyPools()
	synctest.Test(t, func(t *testing.T) {
		s := &testSwarm{records: newRecords(t), nodes: map[string]*testNode{}}
		s.electLeader()

		ca, err := pki.NewAuthority(time.Now())
		must(t, err)
		for _, id := range strings.Split("mabcdef", "") {
			key, csr, err := pki.NewRequest()
			must(t, err)
			peer := pki.Peer{SwarmID: "sw", NodeID: id, Role: swarm.NodeRoleWorker}
			cert, err := pki.Sign(ca, csr, peer, 9*time.Hour, time.Now())
			must(t, err)
			identity, err := pki.NewIdentity(key, cert, ca.Cert)
			must(t, err)

			s.nodes[id] = s.newNode(id, pki.NewHolder(identity))
			defer s.nodes[id].Close()
		}

		f(s)
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (s *testSwarm) electLeader() {
	s.leader.Store(NewLeader(s.Store, func(_ context.Context, id string) (http.RoundTripper, error) {
		return handlerTransport(s.nodes[id].unlessDead(s.nodes[id].ServeGrant)), nil
	}))
}

// handlerTransport calls a handler in the caller's goroutine.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), context.Cause(r.Context())
}

// testNode is a node with its engine and its listener.
type testNode struct {
	*Node
	engine.Sharing // the methods that the tests do not need

	id                    string
	swarm                 *testSwarm
	has, isClosed, isDead atomic.Bool
	listener              atomic.Pointer[pipeListener]
}

func (s *testSwarm) newNode(id string, identity *pki.Holder) *testNode {
	n, log := &testNode{id: id, swarm: s}, slog.New(slog.DiscardHandler)
	listen := func() (net.Listener, error) {
		l := &pipeListener{accepted: make(chan net.Conn), closed: make(chan struct{})}
		n.listener.Store(l)
		return l, nil
	}

	n.Node = NewNode(Config{
		Identity: identity,
		Engine:   n,
		Manager:  handlerTransport(n.serveAsManager),
		Port:     link.NewPort(listen, identity, log),
		Dial:     s.dial,
		Log:      log,
	})
	return n
}

func (n *testNode) serveAsManager(w http.ResponseWriter, r *http.Request) {
	if rest, ok := strings.CutPrefix(r.URL.Path, PathRelay); ok {
		id, path, _ := strings.Cut(rest, "/")
		r.URL.Path = PathBlobs + path
		source := n.swarm.nodes[id]
		source.unlessDead(func(w http.ResponseWriter, r *http.Request) { source.ServeBlob(w, r, n.id) })(w, r)
	} else if leader := n.swarm.leader.Load(); leader != nil {
		leader.Serve(w, r, n.id)
	} else {
		<-r.Context().Done()
	}
}

func (n *testNode) unlessDead(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if n.isDead.Load() {
			<-r.Context().Done()
			return
		}
		h(w, r)
	}
}

func (n *testNode) SetPeers(engine.Peers)                              {}
func (n *testNode) HasImage(context.Context, engine.ImageContent) bool { return n.has.Load() }

func (n *testNode) OpenBlob(_ context.Context, _ engine.ImageContent, d digest.Digest) (io.ReadSeekCloser, error) {
	if !n.has.Load() || d != appDigest {
		return nil, errdefs.ErrNotFound
	}

	return struct {
		io.ReadSeeker
		io.Closer
	}{strings.NewReader("from " + n.id), io.NopCloser(nil)}, nil
}

// fetch does what an engine does, and returns where the image came from. A registry takes a minute; it is down if
// the image is the swarm's.
func (n *testNode) fetch(ref string) string {
	img := describePulled(strings.Split(ref, "@")[0], appDigest)
	t := n.Begin(n.swarm.t.Context(), engine.Fetch{Image: img, Service: "web", Proved: true})
	defer func() { t.End(n.has.Load()) }()

	blob, err := t.Open(n.swarm.t.Context(), appDigest, 0, ref == swarmApp)
	if err == nil {
		defer blob.Close()

		text, _ := io.ReadAll(blob)
		n.has.Store(true)
		t.Stored()
		return string(text)
	}
	if ref == swarmApp {
		return err.Error()
	}

	for range 60 {
		time.Sleep(time.Second)
		if n.isDead.Load() {
			return "dead"
		}
		t.Progress()
	}

	n.has.Store(true)
	t.Stored()
	return "from the registry"
}

func (n *testNode) isListening() bool {
	l := n.listener.Load()
	return l != nil && !l.isClosed.Load()
}

func (s *testSwarm) dial(ctx context.Context, addr string) (net.Conn, error) {
	n := s.nodes[strings.TrimSuffix(addr, ":7946")]
	if n.isClosed.Load() || n.isDead.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if !n.isListening() {
		return nil, errors.New("connection refused")
	}

	client, near := net.Pipe()
	server, far := net.Pipe()
	go n.carry(near, far)
	go n.carry(far, near)
	n.listener.Load().accepted <- server
	return client, nil
}

// carry passes bytes on while the node lives. Nobody learns of its death.
func (n *testNode) carry(from, to net.Conn) {
	for buf := make([]byte, 32<<10); ; {
		count, err := from.Read(buf)
		switch {
		case err != nil && n.isDead.Load():
			return
		case err != nil:
			to.Close()
			return
		case !n.isDead.Load():
			_, _ = to.Write(buf[:count]) // the other direction notices a closed end
		}
	}
}

type pipeListener struct {
	accepted chan net.Conn
	closed   chan struct{}
	isClosed atomic.Bool
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l *pipeListener) Close() error {
	if !l.isClosed.Swap(true) {
		close(l.closed)
	}
	return nil
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// fetchInTurn starts a fetch on each node, a tenth of a second apart. The result waits for them and lists theirs.
func (s *testSwarm) fetchInTurn(ref string, nodes ...string) (results func() string) {
	all := make([]string, len(nodes))
	var fetches sync.WaitGroup
	for i, id := range nodes {
		fetches.Go(func() { all[i] = s.nodes[id].fetch(ref) })
		time.Sleep(100 * time.Millisecond)
	}

	return func() string {
		fetches.Wait()
		return strings.Join(all, ", ")
	}
}

func (s *testSwarm) wantText(got, want string) {
	s.t.Helper()
	if got != want {
		s.t.Errorf("got %q, want %q", got, want)
	}
}
