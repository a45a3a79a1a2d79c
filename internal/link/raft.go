package link

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// raftLayer is a raft.StreamLayer on the server's port.
type raftLayer struct {
	server   *Server
	accepted chan net.Conn
	// ctx is canceled by Close, which closes all dialed connections. Otherwise Raft would keep waiting for responses
	// from dead managers.
	ctx    context.Context
	cancel context.CancelFunc
}

var _ raft.StreamLayer = (*raftLayer)(nil)

// Dial opens a connection to the manager at the address.
func (r *raftLayer) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(r.ctx, timeout)
	defer cancel()

	cfg := &r.server.cfg
	epoch := protoEpoch(r.server.epoch())
	to := remote{addr: string(addr)}
	s, err := dialPeer(ctx, cfg.Dial, to, protoRaft, cfg.Identity.Get(), cfg.DeadTimeout, epoch)
	var refused *RefusedError
	if errors.As(err, &refused) && refused.Superseded && cfg.OnSuperseded != nil {
		cfg.OnSuperseded(string(addr), refused.Reason)
	}
	if err != nil {
		return nil, err
	}

	c := newRaftConn(s.raw, s.conn, r.server, s.peer, s.expiresAt)
	c.stopAutoClose = context.AfterFunc(r.ctx, func() { _ = s.raw.Close() })

	r.server.mu.Lock()
	defer r.server.mu.Unlock()
	r.server.raftConns[c] = struct{}{}
	return c, nil
}

// Accept waits for a connection from another manager.
func (r *raftLayer) Accept() (net.Conn, error) {
	select {
	case c := <-r.accepted:
		return c, nil
	case <-r.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close unblocks Accept and closes the dialed connections. The port stays open for the other protocols.
func (r *raftLayer) Close() error {
	r.cancel()
	return nil
}

// Addr returns this manager's advertised address.
func (r *raftLayer) Addr() net.Addr { return advertisedAddr(r.server.cfg.AdvertiseAddr) }

type advertisedAddr string

func (advertisedAddr) Network() string  { return "tcp" }
func (a advertisedAddr) String() string { return string(a) }

// raftConn is a Raft connection between two managers. Close skips TLS's close_notify, which blocks if the peer is not
// reading.
type raftConn struct {
	net.Conn
	raw           *trackedConn
	server        *Server
	peer          Peer
	expiry        *time.Timer
	stopAutoClose func() bool // detaches from raftLayer.ctx; nil on an accepted connection
}

func newRaftConn(raw *trackedConn, conn net.Conn, s *Server, p Peer, expiresAt time.Time) *raftConn {
	return &raftConn{
		Conn:   conn,
		raw:    raw,
		server: s,
		peer:   p,
		// Close when the peer's certificate expires. Raft reconnects with the renewed one.
		expiry: time.AfterFunc(time.Until(expiresAt), func() { _ = raw.Close() }),
	}
}

func (c *raftConn) Close() error {
	c.expiry.Stop()
	if c.stopAutoClose != nil {
		c.stopAutoClose()
	}

	c.server.mu.Lock()
	delete(c.server.raftConns, c)
	c.server.mu.Unlock()

	return c.raw.Close()
}

// acceptRaft hands a connection to Raft, or closes it if Raft is not running.
func (s *Server) acceptRaft(ctx context.Context, c *raftConn) error {
	s.mu.Lock()
	layer := s.raft
	s.raftConns[c] = struct{}{}
	s.mu.Unlock()

	// A call of Recheck during the handshake has missed this connection.
	if err := s.admit(c.peer, protoRaft); err != nil {
		return errors.Join(err, c.Close())
	}

	if layer != nil {
		select {
		case layer.accepted <- c:
			return nil
		case <-layer.ctx.Done():
		case <-ctx.Done():
		}
	}

	return errors.Join(errors.New("this manager is not running Raft"), c.Close())
}
