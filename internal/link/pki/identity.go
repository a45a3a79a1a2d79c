package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/durable"
)

// Peer is the node that a certificate identifies.
type Peer struct {
	SwarmID string
	NodeID  string
	Role    swarm.NodeRole
	// SignedAt is the log index of the records that granted the role, or 0 if unknown. Records at that index or a later
	// one overrule the certificate.
	SignedAt uint64
}

// Identity is a node's key and certificate, with the swarm's root. It is immutable.
type Identity struct {
	Peer
	// Cert holds the node's key and chain, including any cross-signed certificate but not the root.
	Cert tls.Certificate
	// RootPEM is the swarm's root certificate; Roots holds it.
	RootPEM []byte
	Roots   *x509.CertPool

	keyPEM, certPEM []byte
	chain           []*x509.Certificate // Cert.Certificate, parsed
	tlsInfo         swarm.TLSInfo
}

// NewIdentity builds an identity and verifies that the key, certificate and root belong together. It ignores expiry.
func NewIdentity(keyPEM, certPEM, rootPEM []byte) (*Identity, error) {
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("the node's certificate and key: %w", err)
	}

	root, err := parseRoot(rootPEM)
	if err != nil {
		return nil, err
	}

	id := &Identity{
		Cert:    cert,
		RootPEM: bytes.Clone(rootPEM),
		Roots:   x509.NewCertPool(),
		keyPEM:  bytes.Clone(keyPEM),
		certPEM: bytes.Clone(certPEM),
	}
	id.Roots.AddCert(root)
	id.chain, err = parseChain(cert.Certificate)
	if err != nil {
		return nil, err
	}

	// Verify at a time when the certificate is valid. Expiry is checked on each connection.
	id.Peer, err = VerifyPeer(id.chain, id.Roots, cert.Leaf.NotBefore.Add(time.Second))
	if err != nil {
		return nil, err
	}

	id.tlsInfo = id.readTLSInfo(root)
	return id, nil
}

// NotBefore returns when the certificate becomes valid.
func (id *Identity) NotBefore() time.Time { return id.Cert.Leaf.NotBefore }

// NotAfter returns when the certificate expires.
func (id *Identity) NotAfter() time.Time { return id.Cert.Leaf.NotAfter }

// An identity's files. The certificate and key share one, so that a renewal replaces both atomically.
const (
	nodeFile = "node.pem"
	rootFile = "root.pem"

	// pemSealedKey is the PEM block type of a private key whose PEM text was encrypted with [Seal].
	pemSealedKey   = "SHOAL SEALED PRIVATE KEY"
	purposeNodeKey = "shoal node key 1"
)

// SaveIdentity writes the identity to files with mode 0600 in dir, creating it with mode 0700 if needed. A crash
// leaves the old identity or the new one. The private key is encrypted with sealKey, unless that is nil.
func SaveIdentity(dir string, id *Identity, sealKey []byte) error {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("saving the node's identity: %w", err)
	}

	// Write the root first, since the node file is useless without it. That is safe when the root changes, too: by
	// then the new root has already issued the old certificate.
	if err := durable.WriteFile(filepath.Join(dir, rootFile), id.RootPEM); err != nil {
		return err
	}

	key := id.keyPEM
	if sealKey != nil {
		key = encodePEM(pemSealedKey, Seal(sealKey, key, purposeNodeKey))
	}

	certAndKey := append(bytes.Clone(id.certPEM), key...)
	return durable.WriteFile(filepath.Join(dir, nodeFile), certAndKey)
}

// LoadIdentity reverses [SaveIdentity], using sealKey if the private key is encrypted. If the files are missing, the
// error wraps fs.ErrNotExist.
func LoadIdentity(dir string, sealKey []byte) (*Identity, error) {
	certAndKey, err := os.ReadFile(filepath.Join(dir, nodeFile))
	if err != nil {
		return nil, fmt.Errorf("reading the node's identity: %w", err)
	}

	root, err := os.ReadFile(filepath.Join(dir, rootFile))
	if err != nil {
		return nil, fmt.Errorf("reading the swarm's root certificate: %w", err)
	}

	if _, err := parseRoot(root); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", filepath.Join(dir, rootFile), err)
	}

	var certPEM, keyPEM []byte
	for block, rest := pem.Decode(certAndKey); block != nil; block, rest = pem.Decode(rest) {
		switch block.Type {
		case pemCertificate:
			certPEM = append(certPEM, pem.EncodeToMemory(block)...)
		case pemSealedKey:
			key, err := Open(sealKey, block.Bytes, purposeNodeKey)
			if err != nil {
				return nil, fmt.Errorf("the node's private key in %s: %w", filepath.Join(dir, nodeFile), err)
			}

			keyPEM = append(keyPEM, key...)
		default:
			keyPEM = append(keyPEM, pem.EncodeToMemory(block)...)
		}
	}

	id, err := NewIdentity(keyPEM, certPEM, root)
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", filepath.Join(dir, nodeFile), err)
	}

	return id, nil
}

// Holder holds the node's current identity. Each new connection reads it from here, so a renewed certificate takes
// effect without a restart. The zero value is empty. It is safe for concurrent use.
type Holder struct{ current atomic.Pointer[Identity] }

// NewHolder returns a holder of id.
func NewHolder(id *Identity) *Holder {
	h := &Holder{}
	h.Set(id)
	return h
}

// Get returns the identity, or nil if there is none.
func (h *Holder) Get() *Identity { return h.current.Load() }

// Set replaces the identity. A nil id clears it.
func (h *Holder) Set(id *Identity) { h.current.Store(id) }

// WithRoot returns the certificate with a root appended to its chain, for presenting to a joining node. A nil rootPEM
// means the identity's own root.
func (id *Identity) WithRoot(rootPEM []byte) (tls.Certificate, error) {
	if rootPEM == nil {
		rootPEM = id.RootPEM
	}

	root, err := parseRoot(rootPEM)
	if err != nil {
		return tls.Certificate{}, err
	}

	c := id.Cert
	c.Certificate = append(slices.Clone(id.Cert.Certificate), root.Raw)
	return c, nil
}
