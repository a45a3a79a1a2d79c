package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

// Link is a connection between two nodes that carries requests both ways: outgoing ones through [Link.RoundTrip],
// incoming ones to the configured handler. A link never reconnects. All methods are safe for concurrent use.
type Link struct {
	peer      Peer
	boot      string
	conn      *trackedConn
	mux       *yamux.Session
	control   *controlStream // set under mu, for interruptStreams
	transport *http.Transport
	ctx       context.Context // canceled, with the cause, when the link closes
	cancel    context.CancelCauseFunc

	mu              sync.Mutex
	streams         map[uint32]*stream
	highestAccepted uint32              // highest ID of a stream from the peer
	peerParity      uint32              // of the peer's stream IDs: 1 if it dialed the link, else 0
	earlyStops      map[uint32]struct{} // streams that the peer stopped before they were accepted
}

// linkConfig configures either end of a link.
type linkConfig struct {
	peer Peer
	boot string
	// expiresAt is when the peer's certificate, and with it the link, expires.
	expiresAt   time.Time
	client      bool
	handler     http.Handler
	deadTimeout time.Duration
	log         *slog.Logger
}

// newLink sets up a link on a verified connection. The caller must then call start. On error it closes the
// connection.
func newLink(raw *trackedConn, conn *tls.Conn, c linkConfig) (*Link, error) {
	yc := yamux.DefaultConfig()
	yc.EnableKeepAlive = false // our own check counts any received byte
	yc.MaxStreamWindowSize = streamWindow
	yc.StreamOpenTimeout = 0  // wait for a busy peer; watchLiveness detects a dead one
	yc.StreamCloseTimeout = 0 // half-closed streams may live long
	yc.ConnectionWriteTimeout = time.Minute
	yc.LogOutput = nil
	yc.Logger = slog.NewLogLogger(c.log.Handler(), slog.LevelDebug)

	l := &Link{
		peer:       c.peer,
		boot:       c.boot,
		conn:       raw,
		streams:    map[uint32]*stream{},
		earlyStops: map[uint32]struct{}{},
	}
	var err error
	var first *yamux.Stream
	mc := &muxConn{
		Conn:      conn,
		raw:       raw,
		keepAlive: newKeepAliveTimer(),
		onClose:   l.interruptStreams,
	}
	if c.client {
		l.mux, err = yamux.Client(mc, yc)
		if err == nil {
			first, err = l.mux.OpenStream()
		}
	} else {
		l.mux, err = yamux.Server(mc, yc)
		if err == nil {
			l.peerParity = 1
			ctx, cancel := context.WithTimeout(context.Background(), handshakeTimeout)
			first, err = l.mux.AcceptStreamWithContext(ctx)
			cancel()
		}
	}
	if err != nil {
		_ = raw.Close()
		if l.mux != nil {
			_ = l.mux.Close()
		}

		return nil, err
	}

	l.mu.Lock()
	l.control = newControlStream(first, mc.keepAlive)
	l.mu.Unlock()

	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	l.transport = &http.Transport{
		DialContext:         func(ctx context.Context, _, _ string) (net.Conn, error) { return l.DialContext(ctx) },
		DisableCompression:  true,
		MaxIdleConnsPerHost: 8,
		IdleConnTimeout:     idleTimeout / 2, // before the peer's, so no request hits a closing stream
	}
	return l, nil
}

// start starts the link's goroutines. They exit when it closes.
func (l *Link) start(c linkConfig) {
	go l.control.writeLoop(l.ctx.Done(), c.deadTimeout)
	go func() {
		if err := l.control.readLoop(l.stopStream); !l.mux.IsClosed() {
			l.closeWithCause(fmt.Errorf("the other end broke the protocol: %w", err))
		}
	}()
	go l.watchLiveness(c.deadTimeout, c.expiresAt)
	go l.serve(c)
}

// serve handles the peer's requests.
func (l *Link) serve(c linkConfig) {
	h := c.handler
	if h == nil {
		h = http.NotFoundHandler()
	}

	srv := &http.Server{
		Handler:           h,
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       bodyTimeout, // net/http lifts it at the end of the body
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(c.log.Handler(), slog.LevelDebug),
		ConnState: func(c net.Conn, state http.ConnState) {
			if s, ok := c.(*stream); ok && state == http.StateIdle {
				s.Shrink() // yamux would keep a buffer as large as the largest request
			}
		},
		BaseContext: func(net.Listener) context.Context {
			return withLongLivedSlots(WithPeer(l.ctx, l.peer))
		},
	}
	err := srv.Serve(&streamListener{l, make(chan struct{}, maxStreams)})
	l.closeWithCause(err)
	_ = srv.Close()
	l.transport.CloseIdleConnections()
}

// watchLiveness closes the link when the connection breaks, the peer falls silent or its certificate expires.
func (l *Link) watchLiveness(deadTimeout time.Duration, expiresAt time.Time) {
	expires := time.NewTimer(time.Until(expiresAt))
	defer expires.Stop()

	silence := time.NewTimer(deadTimeout)
	defer silence.Stop()

	for {
		select {
		case <-silence.C:
			idle := l.conn.silence(deadTimeout)
			if idle >= deadTimeout {
				l.closeWithCause(fmt.Errorf("node %s at %s has been silent for %s",
					l.peer.NodeID, l.conn.RemoteAddr(), idle.Round(10*time.Millisecond)))
				return
			}

			silence.Reset(deadTimeout - idle)
		case <-expires.C:
			l.closeWithCause(fmt.Errorf("the certificate that node %s connected with expired at %s",
				l.peer.NodeID, expiresAt.UTC().Format(time.RFC3339)))
			return
		case <-l.mux.CloseChan():
			l.closeWithCause(l.conn.closeReason())
			return
		case <-l.ctx.Done():
			return
		}
	}
}

// errClosed is the cause when the link was closed locally.
var errClosed = errors.New("the link was closed")

// closeWithCause closes the link. Only the first cause is kept.
func (l *Link) closeWithCause(cause error) {
	if l.ctx.Err() != nil {
		return
	}

	l.cancel(cause)
	_ = l.conn.Close() // first, so that yamux cannot block on an unresponsive peer
	_ = l.mux.Close()
}

// interruptStreams ends all waiting reads and writes once yamux has begun to close. Until it has finished, they would
// spin, and starve the goroutine that closes: an overloaded manager that loses some links would lose the rest.
func (l *Link) interruptStreams() {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.control != nil {
		_ = l.control.stream.SetDeadline(pastDeadline) // cannot fail
	}
	for _, s := range l.streams {
		_ = s.Stream.SetDeadline(pastDeadline)
	}
}

// Peer returns the identity of the remote node.
func (l *Link) Peer() Peer { return l.peer }

// RemoteAddr returns the connection's remote address.
func (l *Link) RemoteAddr() net.Addr { return l.conn.RemoteAddr() }

// LocalAddr returns the connection's local address.
func (l *Link) LocalAddr() net.Addr { return l.conn.LocalAddr() }

// Done returns a channel that is closed when the link is.
func (l *Link) Done() <-chan struct{} { return l.ctx.Done() }

// Err returns why the link closed, or nil while it is open.
func (l *Link) Err() error {
	if l.ctx.Err() == nil {
		return nil
	}
	return fmt.Errorf("the link to node %s ended: %w", l.peer.NodeID, context.Cause(l.ctx))
}

// Close closes the link immediately. Requests in flight fail.
func (l *Link) Close() error {
	l.closeWithCause(errClosed)
	return nil
}

// RoundTrip sends a request to the peer, whatever host its URL names. It supports upgrades: the body of a 101
// response is an io.ReadWriteCloser with a CloseWrite method.
func (l *Link) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := l.Err(); err != nil {
		if r.Body != nil {
			_ = r.Body.Close()
		}

		return nil, err
	}

	if r.URL.Scheme != "http" || r.URL.Host == "" {
		r = r.Clone(r.Context())
		r.URL.Scheme = "http"
		if r.URL.Host == "" {
			r.URL.Host = l.peer.NodeID
		}
	}

	if isStreamed := r.Body != nil && r.Body != http.NoBody && r.ContentLength <= 0; isStreamed {
		r = r.WithContext(r.Context()) // a shallow copy
		r.Body = newInterruptibleBody(l.ctx, r.Body)
	}

	return l.transport.RoundTrip(r)
}

// Client returns an HTTP client for the peer. It does not follow redirects, so a peer cannot divert requests.
func (l *Link) Client() *http.Client {
	return &http.Client{
		Transport:     l,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// DialContext opens a raw stream to the peer's HTTP server, for callers that hijack the connection. The stream has a
// CloseWrite method.
func (l *Link) DialContext(ctx context.Context) (net.Conn, error) {
	type result struct {
		s   *yamux.Stream
		err error
	}
	ch := make(chan result, 1)
	go func() {
		s, err := l.mux.OpenStream() // blocks while the peer's accept backlog is full
		ch <- result{s, err}
	}()

	select {
	case r := <-ch:
		if r.err != nil {
			return nil, errors.Join(fmt.Errorf("opening a stream to node %s: %w", l.peer.NodeID, r.err), l.Err())
		}

		return l.addStream(r.s, nil), nil
	case <-ctx.Done():
		go func() {
			if r := <-ch; r.err == nil {
				_ = l.addStream(r.s, nil).Close()
			}
		}()

		return nil, fmt.Errorf("opening a stream to node %s: %w", l.peer.NodeID, context.Cause(ctx))
	}
}

// addStream registers a stream, so that the peer can stop it.
func (l *Link) addStream(y *yamux.Stream, release func()) *stream {
	s := &stream{Stream: y, link: l, release: release}
	id := y.StreamID()
	l.mu.Lock()
	l.streams[id] = s
	if release != nil {
		l.highestAccepted = max(l.highestAccepted, id)
	}

	_, stopped := l.earlyStops[id]
	delete(l.earlyStops, id)
	l.mu.Unlock()

	if stopped {
		s.stopWriting()
	}

	return s
}

func (l *Link) removeStream(s *stream) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.streams, s.StreamID())
}

// stopStream handles a frameStopSending from the peer.
func (l *Link) stopStream(id uint32) {
	l.mu.Lock()
	s := l.streams[id]
	if s == nil && id%2 == l.peerParity && id > l.highestAccepted {
		if len(l.earlyStops) >= maxStreams { // left over from streams that yamux rejected
			clear(l.earlyStops)
		}

		l.earlyStops[id] = struct{}{}
	}
	l.mu.Unlock()

	if s != nil {
		s.stopWriting()
	}
}

// streamListener feeds the peer's streams to an HTTP server, at most maxStreams at a time.
type streamListener struct {
	link  *Link
	slots chan struct{}
}

func (ln *streamListener) Accept() (net.Conn, error) {
	select {
	case ln.slots <- struct{}{}:
	case <-ln.link.ctx.Done():
		return nil, context.Cause(ln.link.ctx)
	}

	s, err := ln.link.mux.AcceptStream()
	if err != nil {
		<-ln.link.ctx.Done() // wait for watchLiveness to set the cause
		return nil, context.Cause(ln.link.ctx)
	}

	return ln.link.addStream(s, func() { <-ln.slots }), nil
}

func (ln *streamListener) Close() error   { return nil }
func (ln *streamListener) Addr() net.Addr { return ln.link.conn.LocalAddr() }
