package link

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link/pki"
)

// On a link or a Raft connection, the server first sends a welcome message: a code, a two-byte length and a text. It
// gives a rejected peer the reason, which a TLS alert could not.
const (
	codeWelcome = 0
	codeRefused = 1
	// codeSuperseded is codeRefused for a manager from an older epoch.
	codeSuperseded = 2
	// codeClone is codeRefused with [ErrClone]. Only a node that has announced its boot gets it.
	codeClone      = 3
	maxReasonBytes = 1024
)

func writeWelcome(c net.Conn, refusal error) error {
	b := []byte{codeWelcome, 0, 0}
	if refusal != nil {
		text := refusal.Error()
		text = text[:min(len(text), maxReasonBytes)]
		b[0] = codeRefused
		var superseded *supersededError
		if errors.As(refusal, &superseded) {
			b[0] = codeSuperseded
		} else if errors.Is(refusal, ErrClone) {
			b[0] = codeClone
		}

		binary.BigEndian.PutUint16(b[1:], uint16(len(text)))
		b = append(b, text...)
	}

	_, err := c.Write(b)
	return err
}

// readWelcome reads the welcome message. It returns a [*RefusedError] for a refusal.
func readWelcome(c net.Conn) error {
	var head [3]byte
	if _, err := io.ReadFull(c, head[:]); err != nil {
		return err
	}

	n := binary.BigEndian.Uint16(head[1:])
	if n > maxReasonBytes || head[0] > codeClone {
		return errors.New("the peer is not a swarm manager")
	}

	text := make([]byte, n)
	if _, err := io.ReadFull(c, text); err != nil {
		return err
	}
	if head[0] != codeWelcome {
		return &RefusedError{Reason: string(text), Superseded: head[0] == codeSuperseded, IsClone: head[0] == codeClone}
	}

	return nil
}

// RefusedError reports that a manager rejected this node.
type RefusedError struct {
	Addr   string
	Reason string
	// Superseded means that the other manager is in a newer epoch, which has replaced this manager's history.
	Superseded bool
	// IsClone means that another machine with this identity is connected.
	IsClone bool

	nodeID string // of the peer, after [DialNode]
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("%s refused this node: %s", remote{e.Addr, e.nodeID}, e.Reason)
}

// verifyPeer verifies that certs belong to a node of id's swarm, and returns that node.
func verifyPeer(id *pki.Identity, certs []*x509.Certificate, now time.Time) (Peer, error) {
	if len(certs) == 0 {
		return Peer{}, errors.New("no certificate was presented")
	}

	p, err := pki.VerifyPeer(certs, id.Roots, now)
	switch {
	case err != nil && id.IssuedByFormerRoot(certs[0]):
		return Peer{}, formerRootError(certs[0])
	case err != nil:
		return Peer{}, err
	}

	if p.SwarmID != id.SwarmID {
		return Peer{}, fmt.Errorf("node %s is a member of swarm %s, not of %s", p.NodeID, p.SwarmID, id.SwarmID)
	}

	return p, nil
}

// baseTLS returns the TLS settings common to all connections.
func baseTLS(proto string) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{proto},
		SessionTicketsDisabled: true, // no resumption: every connection presents its certificate
	}
}

// remote is whom a dial expects at an address: the node with nodeID or, if that is empty, any manager.
type remote struct{ addr, nodeID string }

func (r remote) String() string {
	if r.nodeID == "" {
		return "the manager at " + r.addr
	}
	return "node " + r.nodeID + " at " + r.addr
}

func (r remote) check(p Peer) error {
	switch {
	case r.nodeID == "" && p.Role != swarm.NodeRoleManager:
		return fmt.Errorf("node %s is not a manager", p.NodeID)
	case r.nodeID != "" && p.NodeID != r.nodeID:
		return fmt.Errorf("node %s has answered instead", p.NodeID)
	}

	return nil
}

// verifiedConn is a connection to a verified peer.
type verifiedConn struct {
	raw       *trackedConn
	conn      *tls.Conn
	peer      Peer
	expiresAt time.Time
}

// dialPeer connects with id's certificate and verifies that the peer is the expected one of its swarm. extraProtos
// are pseudo-protocols for the ALPN list; see epochPrefix.
func dialPeer(
	ctx context.Context,
	dial Dialer,
	to remote,
	proto string,
	id *pki.Identity,
	deadTimeout time.Duration,
	extraProtos ...string,
) (*verifiedConn, error) {
	if id == nil {
		return nil, errors.New("this node has no certificate for a swarm")
	}

	verified := &verifiedConn{}
	c := baseTLS(proto)
	c.NextProtos = append(c.NextProtos, extraProtos...)
	c.Certificates = []tls.Certificate{id.Cert}
	c.InsecureSkipVerify = true // certificates name nodes, not hosts; VerifyConnection checks them
	c.VerifyConnection = func(cs tls.ConnectionState) (err error) {
		verified.peer, err = verifyPeer(id, cs.PeerCertificates, time.Now())
		if err == nil {
			err = to.check(verified.peer)
		}

		if err == nil {
			verified.expiresAt = connExpiry(cs.PeerCertificates[0])
		}

		return err
	}
	var err error
	verified.raw, verified.conn, err = dialTLS(ctx, dial, to, c, deadTimeout)
	if err != nil {
		return nil, err
	}

	err = withDeadline(ctx, verified.conn, func() error { return readWelcome(verified.conn) })
	if err != nil {
		var refused *RefusedError
		if errors.As(err, &refused) {
			refused.Addr, refused.nodeID = to.addr, to.nodeID
		} else {
			err = fmt.Errorf("%s did not accept this node: %w", to, err)
		}

		return nil, errors.Join(err, verified.raw.Close())
	}

	return verified, nil
}

// Dialer opens a connection to addr (host:port) and returns errors like those of package net. A nil Dialer uses TCP.
// The simulator supplies its own.
type Dialer func(ctx context.Context, addr string) (net.Conn, error)

func (d Dialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	if d != nil {
		return d(ctx, addr)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// dialTLS connects and completes the TLS handshake within handshakeTimeout. Its errors name the address and, if the
// peer is unreachable, the time spent.
func dialTLS(
	ctx context.Context,
	dial Dialer,
	to remote,
	c *tls.Config,
	deadTimeout time.Duration,
) (*trackedConn, *tls.Conn, error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()

	raw, err := dial.dial(ctx, to.addr)
	if err != nil {
		return nil, nil, unreachableError(to, began, err)
	}

	tracked := newTrackedConn(raw, deadTimeout)
	conn := tls.Client(tracked, c)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = tracked.Close()
		var ne net.Error
		if errors.As(err, &ne) && ne.Timeout() || errors.Is(err, context.DeadlineExceeded) {
			return nil, nil, unreachableError(to, began, err)
		}

		return nil, nil, fmt.Errorf("connecting to %s: %w", to, err)
	}

	return tracked, conn, nil
}

func unreachableError(to remote, began time.Time, err error) error {
	return fmt.Errorf("%s did not answer (tried for %s): %w",
		to, time.Since(began).Round(10*time.Millisecond), err)
}

// withDeadline runs fn and interrupts its I/O on c when ctx is done or handshakeTimeout has passed.
func withDeadline(ctx context.Context, c net.Conn, fn func() error) error {
	limit := time.Now().Add(handshakeTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(limit) {
		limit = d
	}

	if err := c.SetDeadline(limit); err != nil {
		return err
	}

	stop := context.AfterFunc(ctx, func() { _ = c.SetDeadline(pastDeadline) })
	err := fn()
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return err
	}

	return c.SetDeadline(time.Time{})
}
