package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/pires/go-proxyproto"
	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"golang.org/x/net/ipv4"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/cluster/httproute"
)

const (
	// headerTimeout and maxHeaderBytes limit a handshake and a request's headers.
	headerTimeout  = 10 * time.Second
	maxHeaderBytes = 64 << 10
	// idleTimeout exceeds that of common load balancers, so that they close an idle connection first.
	idleTimeout = 3 * time.Minute
	// maxConns limits the clients' connections over TCP, and again over QUIC. Beyond it, TCP connections are shed,
	// and new QUIC clients are refused and fall back to TCP.
	maxConns = 32 << 10
	// maxStreams limits the concurrent requests on one connection.
	maxStreams = 128
	// maxUnverifiedHandshakes is how many QUIC clients a second are served without first proving their address.
	maxUnverifiedHandshakes = 100

	// reconnectPeriod is how long a retiring proxy asks clients to reconnect before it closes idle connections. Closing
	// a busy client's connection between two requests would race with the second.
	reconnectPeriod = 3 * time.Second
	// drainTimeout is how long it then waits for transfers and WebSockets.
	drainTimeout = time.Hour
	// quicDrainTimeout is shorter, because the successor serves only TCP in the meantime.
	quicDrainTimeout = time.Minute
)

// ServeTCP serves HTTP and HTTPS until ctx is done. It then closes the listeners and waits for open connections.
func (p *Proxy) ServeTCP(ctx context.Context, plain, secure net.Listener) error {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)

	server := &http.Server{
		Handler:           p,
		Protocols:         protocols,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReadFrameSize: 16 << 10},
		ErrorLog:          quietLog,
		ConnContext:       withTrackedConn,
	}
	defer server.Close()

	slots := semaphore.NewWeighted(maxConns)
	group, ctx := errgroup.WithContext(ctx)
	for _, l := range []net.Listener{
		&clientListener{plain, p, slots},
		tls.NewListener(&clientListener{secure, p, slots}, p.tlsConfig()),
		&clientListener{p.plainCalls, p, slots},
		tls.NewListener(&clientListener{p.secureCalls, p, slots}, p.tlsConfig()),
	} {
		context.AfterFunc(ctx, func() {
			p.retiring.Store(true)
			l.Close()
		})
		group.Go(func() error {
			if err := server.Serve(l); ctx.Err() == nil {
				return err
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}

	drainCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()

	shutdown := time.AfterFunc(reconnectPeriod, func() { _ = server.Shutdown(drainCtx) })
	defer shutdown.Stop()

	// Unlike Shutdown, this also waits for WebSockets.
	if slots.Acquire(drainCtx, maxConns) != nil {
		p.log.Warn("the former edge is closing its remaining connections", "after", drainTimeout)
	}

	return nil
}

// ServeQUIC serves HTTP/3 until ctx is done and the requests in flight have finished. It does not close conn.
func (p *Proxy) ServeQUIC(ctx context.Context, conn *net.UDPConn) error {
	slots := semaphore.NewWeighted(maxConns)
	unverified := rate.NewLimiter(maxUnverifiedHandshakes, maxUnverifiedHandshakes)
	transport := &quic.Transport{
		Conn:                admittingConn{conn, ipv4.NewPacketConn(conn), p},
		VerifySourceAddress: func(net.Addr) bool { return !unverified.Allow() },
		ConnContext: func(ctx context.Context, _ *quic.ClientInfo) (context.Context, error) {
			if !slots.TryAcquire(1) {
				return nil, errors.New("too many connections")
			}

			context.AfterFunc(ctx, func() { slots.Release(1) })
			return ctx, nil
		},
	}
	defer transport.Close()

	// 0-RTT stays off, because such requests can be replayed.
	// Keep-alives let a response take longer than QUIC's idle timeout.
	config := &quic.Config{MaxIncomingStreams: maxStreams, KeepAlivePeriod: 15 * time.Second}
	listener, err := transport.Listen(http3.ConfigureTLSConfig(p.tlsConfig()), config)
	if err != nil {
		return err
	}

	server := &http3.Server{
		Handler:        p,
		MaxHeaderBytes: maxHeaderBytes,
		IdleTimeout:    idleTimeout,
		ConnContext:    p.trackQUIC,
	}
	failed := make(chan error, 1)
	go func() { failed <- server.ServeListener(listener) }()

	p.hasQUIC.Store(true)
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	p.hasQUIC.Store(false)

	drainCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), quicDrainTimeout)
	defer cancel()

	listener.Close()
	_ = server.Shutdown(drainCtx) // closes the remaining connections at the deadline
	return err
}

// admittingConn is a UDP socket that is not read while memory is short.
type admittingConn struct {
	*net.UDPConn
	batches *ipv4.PacketConn // reads IPv6 too
	proxy   *Proxy
}

// ReadBatch is the method that quic-go reads with.
func (c admittingConn) ReadBatch(messages []ipv4.Message, flags int) (int, error) {
	n, err := c.batches.ReadBatch(messages, flags)
	for i := range n {
		c.proxy.admit(messages[i].N, nil)
	}
	return n, err
}

func (p *Proxy) trackQUIC(ctx context.Context, conn *quic.Conn) context.Context {
	client, _ := p.identify(conn.RemoteAddr())
	c := p.conns.add(client, func() {
		go conn.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeExcessiveLoad), "")
	})
	context.AfterFunc(conn.Context(), func() { p.conns.remove(c) })

	// Without this key, ReverseProxy ends a response that its task broke off as if it were complete.
	ctx = context.WithValue(ctx, http.ServerContextKey, &http.Server{})
	return context.WithValue(ctx, trackedConnKey{}, c)
}

func withTrackedConn(ctx context.Context, conn net.Conn) context.Context {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	return context.WithValue(ctx, trackedConnKey{}, conn.(*clientConn).tracked)
}

// identify returns the client at the other end of a connection, or the zero address for a proxy with many clients. It
// reports whether that is trusted with the PROXY protocol. Cloudflare is not: it can pass on a client's bytes.
func (p *Proxy) identify(remote net.Addr) (client netip.Addr, trusted bool) {
	peer, _ := netip.ParseAddrPort(remote.String())
	switch config := p.table.Load().config; {
	case httproute.InSubnets(config.Cloudflare, peer.Addr()):
		return netip.Addr{}, false
	case httproute.InSubnets(config.TrustedProxies, peer.Addr()):
		return netip.Addr{}, true
	}
	return subscriber(peer.Addr().Unmap()), false
}

// clientListener counts connections and accepts the PROXY protocol from trusted proxies.
type clientListener struct {
	net.Listener
	proxy *Proxy
	slots *semaphore.Weighted
}

func (l *clientListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if errors.Is(err, syscall.EMFILE) {
			l.proxy.conns.shed() // the server tries again
		}
		if err != nil {
			return nil, err
		}
		if !l.slots.TryAcquire(1) {
			l.proxy.conns.shed()
			conn.Close()
			continue
		}

		return l.newConn(conn), nil
	}
}

func (l *clientListener) newConn(conn net.Conn) *clientConn {
	setAckTimeout(conn, idleTimeout)
	c := &clientConn{Conn: conn, accepted: conn, proxy: l.proxy}
	if tcp, ok := conn.(*net.TCPConn); ok {
		c.Conn = newSocket(tcp)
	}

	open, markClosed := context.WithCancel(context.Background())
	c.released = open.Done()
	c.release = sync.OnceFunc(func() {
		l.slots.Release(1)
		markClosed()
	})

	client, trusted := l.proxy.identify(conn.RemoteAddr())
	if trusted {
		optional := proxyproto.WithPolicy(proxyproto.USE)
		c.Conn = proxyproto.NewConn(c.Conn, optional, proxyproto.SetReadHeaderTimeout(headerTimeout))
	}

	l.proxy.admit(0, nil)
	c.tracked = l.proxy.conns.add(client, c.abort)
	c.tracked.open, c.tracked.socket = open, c.accepted
	if call, ok := conn.(previewConn); ok {
		c.tracked.preview = call.stack
	}
	return c
}

// clientConn is a connection that holds one of a listener's slots.
type clientConn struct {
	net.Conn
	accepted net.Conn // Conn without its wrappers
	proxy    *Proxy
	tracked  *trackedConn
	release  func()
	released <-chan struct{}
}

func (c *clientConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err == nil {
		c.proxy.admit(n, c.released)
	}
	return n, err
}

// abort resets the connection, which also frees what the kernel has yet to send.
func (c *clientConn) abort() {
	if tcp, ok := c.accepted.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // fails only on a closed connection
	}

	c.accepted.Close()
	c.release()
}

func (c *clientConn) Close() error {
	defer c.release()
	c.proxy.conns.remove(c.tracked)
	return c.Conn.Close()
}

// CloseWrite lets net/http deliver an error to a client that is still sending.
func (c *clientConn) CloseWrite() error {
	if tcp, ok := c.accepted.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return errors.ErrUnsupported
}
