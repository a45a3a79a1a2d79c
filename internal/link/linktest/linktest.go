// Package linktest provides in-memory HTTP for tests. It runs real net/http clients and servers over net.Pipe, which
// works inside a testing/synctest bubble where sockets do not.
//
// It stands in for package link: each request's context carries its peer.
package linktest

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"testing"

	"shoal.dev/shoal/internal/link"
)

// Link connects one peer to a handler. It implements [http.RoundTripper].
type Link struct {
	server    *http.Server
	transport *http.Transport
	conns     chan net.Conn
	done      chan struct{}
	once      sync.Once

	mu      sync.Mutex
	stalled chan struct{} // nil, or closed by Resume
}

// Dial connects peer p with handler h. The link is closed when the test ends.
func Dial(t testing.TB, h http.Handler, p link.Peer) *Link {
	l := &Link{conns: make(chan net.Conn), done: make(chan struct{})}
	l.server = &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(link.WithPeer(r.Context(), p)))
	})}
	l.transport = &http.Transport{DialContext: l.dial, MaxIdleConnsPerHost: 4}
	go l.server.Serve(listener{l})
	t.Cleanup(l.Close)
	return l
}

func (l *Link) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return &stallingConn{Conn: client, link: l, closed: make(chan struct{})}, nil
	case <-l.done:
		return nil, errClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

var errClosed = errors.New("the link is closed")

// RoundTrip sends a request over the link.
func (l *Link) RoundTrip(r *http.Request) (*http.Response, error) { return l.transport.RoundTrip(r) }

// Done returns a channel that is closed when the link is.
func (l *Link) Done() <-chan struct{} { return l.done }

// Close breaks the link: both ends notice.
func (l *Link) Close() {
	l.once.Do(func() {
		close(l.done)
		l.Resume()
		l.server.Close()
		l.transport.CloseIdleConnections()
	})
}

// Stall silently blocks all traffic until Resume is called.
func (l *Link) Stall() {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.stalled == nil {
		l.stalled = make(chan struct{})
	}
}

// Resume ends a stall.
func (l *Link) Resume() {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.stalled != nil {
		close(l.stalled)
		l.stalled = nil
	}
}

// stallingConn blocks reads and writes while its link is stalled. Close unblocks them.
type stallingConn struct {
	net.Conn
	link   *Link
	closed chan struct{}
	once   sync.Once
}

func (c *stallingConn) waitResumed() error {
	c.link.mu.Lock()
	stalled := c.link.stalled
	c.link.mu.Unlock()

	if stalled == nil {
		return nil
	}

	select {
	case <-stalled:
		return nil
	case <-c.closed:
		return net.ErrClosed
	}
}

func (c *stallingConn) Write(b []byte) (int, error) {
	if err := c.waitResumed(); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *stallingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if waitErr := c.waitResumed(); waitErr != nil {
		return n, waitErr
	}
	return n, err
}

func (c *stallingConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

type listener struct{ link *Link }

func (ln listener) Accept() (net.Conn, error) {
	select {
	case c := <-ln.link.conns:
		return c, nil
	case <-ln.link.done:
		return nil, net.ErrClosed
	}
}

func (ln listener) Close() error   { return nil }
func (ln listener) Addr() net.Addr { return addr{} }

type addr struct{}

func (addr) Network() string { return "mem" }
func (addr) String() string  { return "mem" }
