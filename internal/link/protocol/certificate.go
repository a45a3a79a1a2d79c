package protocol

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Certificate is the swarm's view of a node's certificate. The digests come from [TLSDigest].
type Certificate struct {
	// Want identifies the desired root and issuer. It is empty while a worker must wait for the managers to renew.
	Want []byte `json:",omitempty"`
	// Have identifies the root and issuer in the node's record.
	Have []byte
	// Spread is the window over which nodes spread their renewals when all must renew.
	Spread time.Duration
}

// TLSDigest returns a 16-byte digest of the trust root and the issuer.
func TLSDigest(t swarm.TLSInfo) []byte {
	h := sha256.New()
	for _, b := range [][]byte{[]byte(t.TrustRoot), t.CertIssuerSubject, t.CertIssuerPublicKey} {
		h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(b))))
		h.Write(b)
	}
	return h.Sum(nil)[:16]
}

// NeedsRenewal reports whether a node whose certificate is described by t must renew it.
func (c Certificate) NeedsRenewal(t swarm.TLSInfo) bool {
	return len(c.Want) > 0 && !bytes.Equal(c.Want, TLSDigest(t))
}

// IsRecorded reports whether the node's record already has t.
func (c Certificate) IsRecorded(t swarm.TLSInfo) bool { return bytes.Equal(c.Have, TLSDigest(t)) }
