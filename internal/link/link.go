// Package link provides the connections between nodes. A link is one TCP connection with mutual TLS that carries
// HTTP/1.1 in both directions, multiplexed by yamux. ALPN selects two more protocols on the same port: Raft, and
// certificate requests, which need no client certificate.
//
// The package authenticates peers by their certificates and detects dead ones. It owns listeners and connections. It
// never reads the store, and leaves authorization to handlers, which call [PeerFrom].
package link

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/link/pki"
)

// Peer identifies the remote node, as named in its certificate.
type Peer = pki.Peer

// The ALPN protocols of the port.
const (
	protoLink = "shoal-link/1"
	protoRaft = "shoal-raft/1"
	protoJoin = "shoal-join/1"
)

// Connection limits.
const (
	// defaultDeadTimeout is how long a peer may be silent before its link is closed.
	defaultDeadTimeout = 5 * time.Second
	// keepAliveInterval is the longest that a link stays silent. A peer with a short timeout hears from it sooner.
	// It exceeds the 1.8 s between an agent's heartbeats, so that those and their responses replace keep-alives.
	keepAliveInterval = 2 * time.Second
	// handshakeTimeout limits the setup before the first request.
	handshakeTimeout = 10 * time.Second
	// maxStreams is how many requests a peer may have open at once; further ones wait.
	maxStreams = 1024
	// maxLongLived is how many of them may be [LongLived]. The rest stay free for writes and heartbeats.
	maxLongLived = 768
	// streamWindow is how many bytes of a stream may be in flight. It allows 20 MB/s at a round trip of 50 ms.
	streamWindow = 1 << 20
	// maxWriteSize limits a single write, so that streams take turns.
	maxWriteSize = 64 << 10

	headerTimeout  = 10 * time.Second
	bodyTimeout    = time.Minute // not for LongLived requests
	idleTimeout    = 2 * time.Minute
	maxHeaderBytes = 64 << 10
)

type peerKey struct{}

// WithPeer returns a context that carries the peer. Only this package and tests call it.
func WithPeer(ctx context.Context, p Peer) context.Context {
	return context.WithValue(ctx, peerKey{}, p)
}

// PeerFrom returns the peer that sent the request with this context, and false if it did not come over a link.
func PeerFrom(ctx context.Context) (Peer, bool) {
	p, ok := ctx.Value(peerKey{}).(Peer)
	return p, ok
}
