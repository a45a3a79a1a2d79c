package dns

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/netutil"
)

// Addr is the address of the embedded DNS server in every container. Users hard-code it, so it must not change.
const Addr = "127.0.0.11"

const (
	idleTimeout    = 10 * time.Second // per TCP connection
	udpReadTimeout = time.Hour        // the library's default would wake the process every 2 s per container
	maxConns       = 64               // per container
)

// Config configures a [Server].
type Config struct{ Log *slog.Logger }

// Server serves all containers of a host. It is safe for concurrent use.
type Server struct {
	cfg          Config
	names        atomic.Pointer[Names]
	forwardSlots chan struct{}
}

// New returns a server with an empty table.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, forwardSlots: make(chan struct{}, maxForwards)}
	s.names.Store(NewNames(nil))
	return s
}

// SetNames replaces the table of names.
func (s *Server) SetNames(n *Names) { s.names.Store(n) }

// Session serves one container. It is safe for concurrent use.
type Session struct {
	server       *Server
	view         atomic.Pointer[View]
	forwardSlots chan struct{}
	udp          net.PacketConn
	tcp          net.Listener
	cancel       context.CancelFunc

	udpServer  *dns.Server
	udpStarted chan struct{}
	serving    sync.WaitGroup // until both servers have sent their last response
}

// Serve answers queries on the sockets until the session is closed. The session takes ownership of them.
func (s *Server) Serve(view *View, udp net.PacketConn, tcp net.Listener) *Session {
	ctx, cancel := context.WithCancel(context.Background())
	session := &Session{
		server:       s,
		forwardSlots: make(chan struct{}, maxForwardsPerSession),
		udp:          udp,
		tcp:          tcp,
		cancel:       cancel,
		udpStarted:   make(chan struct{}),
	}
	session.view.Store(view)

	handler := func(overTCP bool) dns.Handler {
		return dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
			r := session.respond(ctx, q, overTCP)
			if r == nil {
				return
			}

			if err := w.WriteMsg(r); err != nil && ctx.Err() == nil {
				// An upstream response may fail to pack. Do not leave the client waiting.
				_ = w.WriteMsg(newErrorReply(q, dns.RcodeServerFailure))
			}
		})
	}

	session.udpServer = &dns.Server{
		PacketConn:        udp,
		Handler:           handler(false),
		UDPSize:           maxUDPSize,
		ReadTimeout:       udpReadTimeout,
		NotifyStartedFunc: func() { close(session.udpStarted) },
	}
	tcpServer := &dns.Server{
		Listener:    netutil.LimitListener(tcp, maxConns),
		Handler:     handler(true),
		ReadTimeout: idleTimeout,
		IdleTimeout: func() time.Duration { return idleTimeout },
	}

	for _, srv := range []*dns.Server{session.udpServer, tcpServer} {
		session.serving.Go(func() {
			if err := srv.ActivateAndServe(); err != nil && ctx.Err() == nil && !errors.Is(err, net.ErrClosed) {
				s.cfg.Log.Warn("a container's name server stopped", "error", err)
			}
		})
	}

	return session
}

// SetView replaces the container's view.
func (s *Session) SetView(view *View) { s.view.Store(view) }

// Drain stops reading from the sockets, waits until the queries that were read are answered, and closes the session.
// Another process that has the same sockets gets all further queries.
func (s *Session) Drain() {
	defer s.Close()

	ctx, cancel := context.WithTimeout(context.Background(), forwardTimeout)
	defer cancel()
	go func() {
		s.serving.Wait()
		cancel()
	}()

	_ = s.tcp.Close() // a shutdown would also drop the connections whose query is on its way
	select {
	case <-s.udpStarted:
		_ = s.udpServer.ShutdownContext(ctx)
	case <-ctx.Done():
	}

	<-ctx.Done()
}

// Close closes the sockets and cancels pending queries.
func (s *Session) Close() error {
	s.cancel()
	return errors.Join(s.udp.Close(), s.tcp.Close())
}
