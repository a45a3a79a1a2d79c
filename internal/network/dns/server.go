package dns

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/netutil"
)

// Addr is where containers find their name server; people write it into files.
const Addr = "127.0.0.11"

const (
	idleTimeout    = 10 * time.Second // of a connection
	udpReadTimeout = time.Hour        // of a server that nobody asks; the library's 2 s would wake the daemon for each container
	maxConns       = 64               // of one container
)

// Config is what a [Server] needs.
type Config struct{ Log *slog.Logger }

// Server answers all containers of a host. Its methods are safe for concurrent use.
type Server struct {
	cfg          Config
	names        atomic.Pointer[Names]
	forwardSlots chan struct{}
}

// New returns a server that knows no names.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, forwardSlots: make(chan struct{}, maxForwards)}
	s.names.Store(NewNames(nil))
	return s
}

// SetNames replaces the table of names.
func (s *Server) SetNames(n *Names) { s.names.Store(n) }

// Session answers one container. Its methods are safe for concurrent use.
type Session struct {
	server       *Server
	view         atomic.Pointer[View]
	forwardSlots chan struct{}
	udp          net.PacketConn
	tcp          net.Listener
	cancel       context.CancelFunc
}

// Serve answers the asker on the sockets, which are the session's from now on, until Close.
func (s *Server) Serve(view *View, udp net.PacketConn, tcp net.Listener) *Session {
	ctx, cancel := context.WithCancel(context.Background())
	session := &Session{
		server:       s,
		forwardSlots: make(chan struct{}, maxForwardsPerSession),
		udp:          udp,
		tcp:          tcp,
		cancel:       cancel,
	}
	session.view.Store(view)
	handler := func(overTCP bool) dns.Handler {
		return dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
			r := session.respond(ctx, q, overTCP)
			if r == nil {
				return
			}

			if err := w.WriteMsg(r); err != nil && ctx.Err() == nil {
				// What cannot be packed came from a server; the client shall not wait for it.
				_ = w.WriteMsg(newErrorReply(q, dns.RcodeServerFailure))
			}
		})
	}
	for _, srv := range []*dns.Server{
		{
			PacketConn:  udp,
			Handler:     handler(false),
			UDPSize:     maxUDPSize,
			ReadTimeout: udpReadTimeout,
		},
		{
			Listener:    netutil.LimitListener(tcp, maxConns),
			Handler:     handler(true),
			ReadTimeout: idleTimeout,
			IdleTimeout: func() time.Duration { return idleTimeout },
		},
	} {
		go func() {
			if err := srv.ActivateAndServe(); err != nil && ctx.Err() == nil && !errors.Is(err, net.ErrClosed) {
				s.cfg.Log.Warn("a container's name server ended", "error", err)
			}
		}()
	}

	return session
}

// SetView replaces what the container may see.
func (s *Session) SetView(view *View) { s.view.Store(view) }

// Close closes the sockets and ends what is under way.
func (s *Session) Close() error {
	s.cancel()
	return errors.Join(s.udp.Close(), s.tcp.Close())
}
