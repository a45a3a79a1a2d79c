package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/pki"
)

// ServerConfig configures a [Server].
type ServerConfig struct {
	// Listener is used if set. Otherwise the server listens on ListenAddr, such as "0.0.0.0:2377".
	Listener   net.Listener
	ListenAddr string
	// AdvertiseAddr is the host:port at which other managers reach this one, and the address of the Raft layer. It
	// defaults to the listener's.
	AdvertiseAddr string
	// Identity holds this node's certificate. A renewal applies to new connections.
	Identity *pki.Holder
	// Root returns the PEM root certificate that join tokens refer to, for presenting to joining nodes. After a
	// rotation, Identity lags it by a few seconds. If Root is nil or returns nil, Identity's root is used. It must
	// not block.
	Root func() []byte
	// Handler serves requests from peers. [PeerFrom] identifies the sender.
	Handler http.Handler
	// Join serves certificate requests from unauthenticated clients. If nil, they get a 404. Only a valid token
	// may get the status 200, which exempts a request from its address's rate limit.
	Join http.Handler
	// Admit, if set, vets each new link and Raft connection that has a valid certificate. An error rejects the peer,
	// which receives the error's text. It must not block.
	Admit func(Peer) error
	// AdmitRaft, if set, is like Admit and vets Raft connections in addition.
	AdmitRaft func(Peer) error
	// AdmitBoot, if set, also vets a link that announces its boot, from the given IP address. It may block. Only
	// [ErrClone] is a refusal; after another error the node tries again.
	AdmitBoot func(ctx context.Context, p Peer, boot, from string) error
	// Epoch returns the swarm's epoch as this manager knows it, which it announces on each Raft connection it dials.
	// Managers with a lower epoch are rejected, because they would revive a superseded history. 0 counts as 1, since
	// a manager without records announces 0. A nil Epoch means 0. It must not block.
	Epoch func() uint64
	// OnSuperseded, if set, is called when the manager at addr rejects this one for its epoch. It must not block.
	OnSuperseded func(addr, reason string)
	// IsStarting, if set, reports whether the manager is still replaying its log. Few links begin meanwhile: they could
	// get no session, and would take the CPU from the replay. It must not block.
	IsStarting func() bool
	// DeadTimeout is how long a peer may be silent before the link is closed; 0 means 5 s.
	DeadTimeout time.Duration
	// Dial opens the connections of RaftLayer.
	Dial Dialer
	Log  *slog.Logger
}

// Server accepts connections on a manager's port.
type Server struct {
	cfg        ServerConfig
	listener   net.Listener
	join       *joinServer
	handshakes *connLimiter
	gate       *handshakeGate
	conns      sync.WaitGroup

	mu    sync.Mutex
	links map[string][]*Link // by node, the newest last
	raft  *raftLayer
	// raftConns holds the Raft connections, accepted and dialed.
	raftConns map[*raftConn]struct{}
	closed    bool
}

// NewServer starts listening. Call Run to serve.
func NewServer(c ServerConfig) (*Server, error) {
	if c.DeadTimeout == 0 {
		c.DeadTimeout = defaultDeadTimeout
	}

	l := c.Listener
	if l == nil {
		var err error
		l, err = net.Listen("tcp", c.ListenAddr)
		if err != nil {
			return nil, fmt.Errorf("listening for other nodes: %w", err)
		}
	}

	if c.AdvertiseAddr == "" {
		c.AdvertiseAddr = l.Addr().String()
	}

	return &Server{
		cfg:        c,
		listener:   l,
		join:       newJoinServer(c.Join, c.Log),
		handshakes: newConnLimiter(),
		gate:       newHandshakeGate(),
		links:      map[string][]*Link{},
		raftConns:  map[*raftConn]struct{}{},
	}, nil
}

// Run serves until ctx is done, then closes the listener and every connection and returns nil.
func (s *Server) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(ctx, func() { _ = s.listener.Close() })
	defer func() {
		stop()
		cancel()
		_ = s.listener.Close()
		s.closeAll()
		s.conns.Wait()
	}()

	s.conns.Go(func() { s.join.run(ctx) })
	s.conns.Go(func() { s.gate.run(ctx, s.cfg.IsStarting) })
	backoff := wait.NewBackoff(time.Millisecond, time.Second)
	for {
		c, err := s.listener.Accept()
		if ctx.Err() != nil {
			if err == nil {
				_ = c.Close()
			}

			return nil
		}

		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("listening for other nodes: %w", err)
		}
		if err != nil { // usually out of file descriptors, which is temporary
			s.cfg.Log.Warn("cannot accept a connection", "error", err)
			_ = wait.Sleep(ctx, backoff.NextBackOff()) // the next round notices the end
			continue
		}

		backoff.Reset()
		host := hostOf(c.RemoteAddr().String())
		if !s.handshakes.acquire(host) {
			_ = c.Close()
			continue
		}

		s.conns.Go(func() {
			defer s.handshakes.release(host)

			if err := s.handleConn(ctx, c); errors.Is(err, errCrowded) {
				s.gate.park(c)
			} else if err != nil {
				s.cfg.Log.Debug("a connection was refused", "from", c.RemoteAddr().String(), "error", err)
				_ = c.Close()
			}
		})
	}
}

// handleConn performs the handshake and dispatches the connection by protocol. On error the caller must close it.
func (s *Server) handleConn(ctx context.Context, c net.Conn) error {
	id := s.cfg.Identity.Get()
	if id == nil {
		return errors.New("this node has no certificate for a swarm")
	}

	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()

	raw := newTrackedConn(c, s.cfg.DeadTimeout)
	var protos []string
	conn := tls.Server(raw, &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			protos = h.SupportedProtos
			if slices.Contains(protos, protoLink) { // Raft must not wait behind the workers
				if err := s.gate.admit(ctx, raw); err != nil {
					return nil, err
				}
			}

			return s.serverTLS(id, h)
		},
	})

	if err := conn.HandshakeContext(ctx); err != nil {
		return err
	}

	state := conn.ConnectionState()
	proto := state.NegotiatedProtocol
	if proto == protoJoin {
		return s.join.serveConn(ctx, conn)
	}

	peer, err := verifyPeer(id, state.PeerCertificates, time.Now())
	if err == nil && proto == protoRaft && peer.Role != swarm.NodeRoleManager {
		err = fmt.Errorf("node %s is not a manager", peer.NodeID)
	}

	if err == nil && proto == protoRaft {
		err = s.checkEpoch(peer, parseEpoch(protos))
	}

	if err == nil {
		err = s.admit(peer, proto)
	}

	boot := findAnnounced(protos, bootPrefix)
	if err == nil && boot != "" && s.cfg.AdmitBoot != nil {
		from, _, _ := net.SplitHostPort(c.RemoteAddr().String())
		err = s.cfg.AdmitBoot(ctx, peer, boot, from)
		if err != nil && !errors.Is(err, ErrClone) {
			return err
		}
	}

	writeErr := withDeadline(ctx, conn, func() error { return writeWelcome(conn, err) })
	if err == nil {
		err = writeErr
	}
	if err != nil {
		return err
	}

	if proto == protoRaft {
		return s.acceptRaft(ctx, newRaftConn(raw, conn, s, peer, connExpiry(state.PeerCertificates[0])))
	}

	return s.acceptLink(raw, conn, peer, boot, connExpiry(state.PeerCertificates[0]))
}

// admit returns an error if the peer may not use the protocol now.
func (s *Server) admit(peer Peer, proto string) error {
	if s.cfg.Admit != nil {
		if err := s.cfg.Admit(peer); err != nil {
			return err
		}
	}

	if proto == protoRaft && s.cfg.AdmitRaft != nil {
		return s.cfg.AdmitRaft(peer)
	}

	return nil
}

// serverTLS returns the TLS configuration for the protocol that the client requests.
func (s *Server) serverTLS(id *pki.Identity, h *tls.ClientHelloInfo) (*tls.Config, error) {
	for _, p := range h.SupportedProtos {
		c := baseTLS(p)
		switch p {
		case protoLink, protoRaft:
			c.Certificates = []tls.Certificate{id.Cert}

			// TLS only proves that the client has the certificate's key. handleConn verifies the certificate, so that
			// it can send the reason for a refusal.
			c.ClientAuth = tls.RequireAnyClientCert
			return c, nil
		case protoJoin:
			var root []byte
			if s.cfg.Root != nil {
				root = s.cfg.Root()
			}

			cert, err := id.WithRoot(root)
			c.Certificates = []tls.Certificate{cert}
			return c, err
		}
	}

	return nil, errors.New("the client speaks none of our protocols")
}

func (s *Server) acceptLink(raw *trackedConn, conn *tls.Conn, peer Peer, boot string, expiresAt time.Time) error {
	lc := linkConfig{
		boot:        boot,
		peer:        peer,
		expiresAt:   expiresAt,
		handler:     s.cfg.Handler,
		deadTimeout: s.cfg.DeadTimeout,
		log:         s.cfg.Log,
	}
	l, err := newLink(raw, conn, lc)
	if err != nil {
		return err
	}

	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return l.Close()
	}

	s.links[peer.NodeID] = append(s.links[peer.NodeID], l)
	s.mu.Unlock()

	context.AfterFunc(l.ctx, func() { s.dropLink(l) })

	// A call of Recheck during the handshake has missed this link.
	if err := s.admit(peer, protoLink); err != nil {
		return errors.Join(err, l.Close())
	}

	l.start(lc) // after registration, so that handlers can look the link up
	return nil
}

func (s *Server) dropLink(l *Link) {
	s.mu.Lock()
	defer s.mu.Unlock()

	id := l.peer.NodeID
	s.links[id] = slices.DeleteFunc(s.links[id], func(o *Link) bool { return o == l })
	if len(s.links[id]) == 0 {
		delete(s.links, id)
	}
}

// Addr returns the listener's address.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Link returns the newest live link from the node, over which this manager can send it requests.
func (s *Server) Link(nodeID string) (*Link, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, l := range slices.Backward(s.links[nodeID]) {
		if l.ctx.Err() == nil {
			return l, true
		}
	}
	return nil, false
}

// LinksOf returns the accepted links of a node.
func (s *Server) LinksOf(nodeID string) []*Link {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.links[nodeID])
}

// Links returns all accepted links, in no particular order. A node may have several.
func (s *Server) Links() []*Link {
	s.mu.Lock()
	defer s.mu.Unlock()

	var out []*Link
	for _, ls := range s.links {
		out = append(out, ls...)
	}
	return out
}

// Recheck closes every accepted link and every Raft connection that Admit or AdmitRaft would now reject.
func (s *Server) Recheck() {
	s.closeIf(func(peer Peer, proto string) bool { return s.admit(peer, proto) != nil })
}

// Disconnect closes every accepted link and every Raft connection, so that the peers show their certificates again.
func (s *Server) Disconnect() { s.closeIf(func(Peer, string) bool { return true }) }

func (s *Server) closeIf(match func(peer Peer, proto string) bool) {
	for _, l := range s.Links() {
		if match(l.peer, protoLink) {
			_ = l.Close()
		}
	}

	s.mu.Lock()
	raftConns := slices.Collect(maps.Keys(s.raftConns))
	s.mu.Unlock()

	for _, c := range raftConns {
		if match(c.peer, protoRaft) {
			_ = c.Close()
		}
	}
}

func (s *Server) closeAll() {
	s.mu.Lock()
	s.closed = true
	layer := s.raft
	s.mu.Unlock()

	s.Disconnect()
	if layer != nil {
		_ = layer.Close()
	}
}

// RaftLayer returns the stream layer for Raft on this port. It returns the same layer until that is closed.
func (s *Server) RaftLayer() raft.StreamLayer {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.raft == nil || s.raft.ctx.Err() != nil {
		s.raft = &raftLayer{server: s, accepted: make(chan net.Conn)}
		s.raft.ctx, s.raft.cancel = context.WithCancel(context.Background())
	}
	return s.raft
}
