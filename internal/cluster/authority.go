package cluster

import (
	"bytes"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Authority is the swarm's certificate authority, the only record with a private key. The API never serves it.
type Authority struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	// Cert is the root certificate that every node trusts, PEM.
	Cert []byte `json:",omitempty"`
	// PrivateKey is the root's private key, PKCS #8 in PEM.
	PrivateKey []byte `json:",omitempty"`
	// CrossSigned is the root's key signed by the previous root, in PEM, or nil for a swarm's first root. It is sent
	// with every certificate, so that a node that trusts only the previous root can learn from a manager that it
	// missed a rotation.
	CrossSigned []byte `json:",omitempty"`
	// Next is the incoming root during a rotation, and nil otherwise. It already signs certificates, and replaces
	// this root once every node has one of them.
	Next *NextRoot `json:",omitempty"`
	// KeyRotation is set from the replacement of all keys until a client has reported the result.
	KeyRotation *KeyRotation `json:",omitempty"`
	// OneTimeTokens are the join tokens that work once. Like all join tokens, they name Cert.
	OneTimeTokens []OneTimeToken `json:",omitempty"`
}

// KeyRotation lets an interrupted `swarm rotate-keys` continue, instead of replacing the keys once more.
type KeyRotation struct {
	// Began is the Unix time at which the keys were replaced, and Epoch the swarm's epoch at that time.
	Began int64
	Epoch uint64 `json:",omitempty"`
}

// NextRoot is the incoming root of a CA rotation.
type NextRoot struct {
	Cert       []byte
	PrivateKey []byte
	// CrossSigned is the new key signed by the old root, so that nodes that trust only the old root accept the new
	// certificates.
	CrossSigned []byte
	// Tokens are the join tokens for the new root.
	Tokens swarm.JoinTokens
	// Began is when the rotation began, in swarm time.
	Began time.Time
}

// FinishRotation promotes a.Next to the current root, and updates the join tokens and trust root in s.
func (a *Authority) FinishRotation(s *Swarm) {
	n := a.Next
	a.Cert = n.Cert
	a.PrivateKey = n.PrivateKey
	a.CrossSigned = n.CrossSigned
	a.Next = nil
	a.OneTimeTokens = nil

	s.JoinTokens = n.Tokens
	s.TLSInfo.TrustRoot = string(n.Cert)
	s.RootRotationInProgress = false
}

// HasCurrentIssuer reports whether the node is known to hold a certificate from the swarm's current issuer.
func (n *Node) HasCurrentIssuer(s *Swarm) bool {
	have, want := n.Description.TLSInfo, s.TLSInfo
	return bytes.Equal(have.CertIssuerPublicKey, want.CertIssuerPublicKey) &&
		bytes.Equal(have.CertIssuerSubject, want.CertIssuerSubject)
}
