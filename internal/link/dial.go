package link

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link/pki"
)

// DialConfig configures [Dial].
type DialConfig struct {
	Identity *pki.Holder
	// Boot, if set, names this start of the machine to [ServerConfig.AdmitBoot].
	Boot string
	// Handler serves requests from the manager. If nil, they get a 404.
	Handler http.Handler
	// DeadTimeout is how long the manager may be silent before the link is closed; 0 means 5 s.
	DeadTimeout time.Duration
	// ConnectBy, if set, is when to give up on a machine that has not accepted the connection. One that has is there,
	// and may be too busy for a quick handshake: starting over would only add to its work.
	ConnectBy time.Time
	Dial      Dialer
	Log       *slog.Logger
}

// Dial opens a link to addr (host:port) and verifies that the peer is a manager of this swarm. ctx applies only to
// the handshake, which also has a 10 s timeout. If the manager rejects this node, the error is a [*RefusedError] with
// the reason. Connection errors name the address.
func Dial(ctx context.Context, addr string, c DialConfig) (*Link, error) {
	return dialLink(ctx, remote{addr: addr}, c)
}

// DialNode is like [Dial], but verifies that the peer is the given node, whatever its role.
func DialNode(ctx context.Context, addr, nodeID string, c DialConfig) (*Link, error) {
	return dialLink(ctx, remote{addr: addr, nodeID: nodeID}, c)
}

func dialLink(ctx context.Context, to remote, c DialConfig) (*Link, error) {
	if c.DeadTimeout == 0 {
		c.DeadTimeout = defaultDeadTimeout
	}

	dial := c.Dial
	if !c.ConnectBy.IsZero() {
		dial = func(ctx context.Context, addr string) (net.Conn, error) {
			ctx, cancel := context.WithDeadline(ctx, c.ConnectBy)
			defer cancel()
			return c.Dial.dial(ctx, addr)
		}
	}

	conn, err := dialPeer(ctx, dial, to, protoLink, c.Identity.Get(), c.DeadTimeout, bootPrefix+c.Boot)
	if err != nil {
		return nil, err
	}

	lc := linkConfig{
		peer:        conn.peer,
		expiresAt:   conn.expiresAt,
		client:      true,
		handler:     c.Handler,
		deadTimeout: c.DeadTimeout,
		log:         c.Log,
	}
	l, err := newLink(conn.raw, conn.conn, lc)
	if err != nil {
		return nil, fmt.Errorf("opening a link to %s: %w", to, err)
	}

	l.start(lc)
	return l, nil
}

// JoinClient sends requests to the Join handler of a manager whose certificate was verified against a join token.
type JoinClient struct {
	// Client sends requests to the manager, whatever host the URL names: use http://manager/….
	Client *http.Client
	// RootPEM is the swarm's root certificate. It matches the token's digest.
	RootPEM []byte
	// Manager identifies the manager.
	Manager Peer

	transport *http.Transport
	firstConn atomic.Pointer[net.Conn]
}

// JoinDial connects to the manager at addr (host:port) without a client certificate. It verifies that the manager's
// certificate chains to a root with the token's digest, and sends no secret. ctx applies only to the handshake, which
// also has a 10 s timeout.
func JoinDial(ctx context.Context, dial Dialer, addr string, t pki.Token) (*JoinClient, error) {
	j := &JoinClient{}
	conn, err := j.dial(ctx, dial, addr, t)
	if err != nil {
		return nil, err
	}

	j.firstConn.Store(&conn) // serves the first request
	j.transport = &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			if c := j.firstConn.Swap(nil); c != nil {
				return *c, nil
			}

			return (&JoinClient{}).dial(ctx, dial, addr, t)
		},
		DisableCompression: true,
		IdleConnTimeout:    joinTimeout / 2,
	}
	j.Client = &http.Client{
		Transport:     j.transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return j, nil
}

// Close closes the client's idle connections.
func (j *JoinClient) Close() {
	if c := j.firstConn.Swap(nil); c != nil {
		_ = (*c).Close()
	}

	j.transport.CloseIdleConnections()
}

// dial connects to the manager and sets j.RootPEM and j.Manager.
func (j *JoinClient) dial(ctx context.Context, dial Dialer, addr string, t pki.Token) (net.Conn, error) {
	c := baseTLS(protoJoin)
	c.InsecureSkipVerify = true // VerifyConnection checks against the token's digest instead
	c.VerifyConnection = func(cs tls.ConnectionState) error { return j.verifyChain(cs.PeerCertificates, t) }
	_, conn, err := dialTLS(ctx, dial, remote{addr: addr}, c, defaultDeadTimeout)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// verifyChain verifies the manager's chain: its certificate, an optional cross-signed certificate, and the root.
func (j *JoinClient) verifyChain(certs []*x509.Certificate, t pki.Token) error {
	if len(certs) < 2 {
		return errors.New("the peer is not a swarm manager: it presented no CA certificate")
	}

	root := certs[len(certs)-1]
	pem := pki.RootPEM(root)
	if !t.Matches(pem) {
		return fmt.Errorf("remote CA does not match fingerprint. Expected: %s", hex.EncodeToString(t.Digest[:]))
	}

	roots := x509.NewCertPool()
	roots.AddCert(root)
	p, err := pki.VerifyPeer(certs[:len(certs)-1], roots, time.Now())
	if err != nil {
		return err
	}
	if p.Role != swarm.NodeRoleManager {
		return fmt.Errorf("node %s is not a manager", p.NodeID)
	}

	j.RootPEM, j.Manager = pem, p
	return nil
}
