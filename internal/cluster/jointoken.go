package cluster

import (
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// MaxJoinTokenLifetime is the longest that a [OneTimeToken] lasts.
const MaxJoinTokenLifetime = 7 * 24 * time.Hour

// OneTimeToken is a join token that admits one node. It stays after its use until it expires, so that this node can
// repeat its request.
type OneTimeToken struct {
	// Digest is the [HashToken] of the token's text, which the swarm does not store.
	Digest    string
	Role      swarm.NodeRole
	CreatedBy string `json:",omitempty"`
	ExpiresAt time.Time
	// NodeID is the node that has used the token, and KeyDigest the [HashToken] of the public key that it has sent.
	NodeID    string `json:",omitempty"`
	KeyDigest string `json:",omitempty"`
	// CreatorAccount is as in [Account].
	CreatorAccount string `json:",omitempty"`
}

// ID returns the name by which people list and remove the token.
func (t OneTimeToken) ID() string { return t.Digest[:min(len(t.Digest), 12)] }
