package cluster

import (
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// KindOwnCertificate is a certificate that an admin has brought. Its key is sent only to nodes with the edge.
const KindOwnCertificate Kind = "own-certificate"

// ownCertificateWarning is how long before its end an own certificate needs attention.
const ownCertificateWarning = 14 * 24 * time.Hour

// OwnCertificateInfo holds the public facts of an [OwnCertificate].
type OwnCertificateInfo struct {
	// Secret is the name of the secret that it was read from.
	Secret string
	// Names holds its host names and wildcards, sorted.
	Names    []string
	Issuer   string
	NotAfter time.Time
}

// OwnCertificate holds what the edge serves of a secret's latest version. The write that rotates the secret replaces
// it, so no reader parses a key. Its key is the secret's name. It has no state part.
type OwnCertificate struct {
	OwnCertificateInfo
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Pair httproute.KeyPair
}

func (*OwnCertificate) Kind() Kind                 { return KindOwnCertificate }
func (c *OwnCertificate) Key() string              { return c.Secret }
func (c *OwnCertificate) GetMeta() *swarm.Meta     { return &c.Meta }
func (c *OwnCertificate) GetStateVersion() *uint64 { return &c.StateVersion }
func (c *OwnCertificate) Clone() Object            { return deepCopy(c) }

// MergeState does nothing, because the record has no state part.
func (*OwnCertificate) MergeState(Object) {}

// EndsSoon reports whether the certificate should be replaced, or has expired.
func (c *OwnCertificateInfo) EndsSoon(now time.Time) bool {
	return c.NotAfter.Sub(now) <= ownCertificateWarning
}

// Remedy says how to replace the certificate.
func (c *OwnCertificateInfo) Remedy() string {
	return fmt.Sprintf("replace it with 'shoal secret rotate %s FILE'", c.Secret)
}

// OwnCertificates maps host names and wildcards to the certificates that serve them.
type OwnCertificates map[string]*OwnCertificate

// For returns the certificate of a host name or wildcard, or nil. One that names the host beats a wildcard.
func (own OwnCertificates) For(host string) *OwnCertificate {
	if cert := own[host]; cert != nil {
		return cert
	}
	return own[httproute.WildcardFor(host)]
}
