package pki

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/order"
)

// minRootValidity is the remaining lifetime that a user-supplied root needs, as in Docker (swarmkit
// controlapi.minRootExpiration).
const minRootValidity = 365 * 24 * time.Hour

// NewNextRoot generates the root that will replace a's. It is self-signed, and cross-signed by a's current root even if
// another rotation is in progress, because that is the root that every node trusts.
func NewNextRoot(a *cluster.Authority, now time.Time) (*cluster.NextRoot, error) {
	next, err := NewAuthority(now)
	if err != nil {
		return nil, err
	}
	return prepareRotation(a, next, now)
}

// ImportNextRoot prepares a user-supplied root as [NewNextRoot] does a generated one. It takes a single CA
// certificate and its unencrypted key, and returns nil, nil if that is already a's root.
func ImportNextRoot(a *cluster.Authority, certPEM, keyPEM []byte, now time.Time) (*cluster.NextRoot, error) {
	if len(keyPEM) > 0 && len(certPEM) == 0 {
		return nil, errors.New("if a signing CA key is provided, the signing CA cert must also be provided")
	}

	block, rest := pem.Decode(certPEM)
	if block == nil {
		return nil, errors.New("could not parse the desired CA certificate")
	}
	if more, _ := pem.Decode(rest); more != nil {
		return nil, errors.New("the desired CA certificate cannot contain multiple certificates")
	}

	next := &cluster.Authority{Cert: encodePEM(block.Type, block.Bytes)}
	root, err := parseRoot(next.Cert)
	if err != nil {
		return nil, fmt.Errorf("could not parse the desired CA certificate: %w", err)
	}

	key, err := parseKey(keyPEM)
	if err != nil {
		return nil, fmt.Errorf("the key of the desired CA certificate: %w", err)
	}

	switch k := key.(type) {
	case *ecdsa.PrivateKey:
		if k.Curve == elliptic.P224() {
			return nil, errors.New(
				"the key of the desired CA certificate is on the curve P-224; P-256, P-384 and P-521 are accepted")
		}
	case *rsa.PrivateKey:
		if k.N.BitLen() < 2048 {
			return nil, fmt.Errorf("the key of the desired CA certificate has %d bits; RSA keys need 2048",
				k.N.BitLen())
		}
	default:
		return nil, errors.New("the key of the desired CA certificate is neither ECDSA nor RSA")
	}

	next.PrivateKey, err = encodeKey(key)
	if err != nil {
		return nil, err
	}

	current, err := parseRoot(a.Cert)
	if err != nil {
		return nil, err
	}

	switch {
	case !equalPublicKeys(key.Public(), root.PublicKey):
		return nil, errors.New("the key does not belong to the desired CA certificate")
	case root.CheckSignatureFrom(root) != nil:
		return nil, errors.New("the desired CA certificate is not self-signed: a root certificate is needed")
	case root.MaxPathLen == 0 && root.MaxPathLenZero:
		return nil, errors.New(
			"the desired CA certificate allows no intermediate CA (pathlen:0): it could never be rotated again")
	case root.NotAfter.Before(now.Add(minRootValidity)):
		return nil, errors.New("CA certificate expires too soon")
	case root.NotBefore.After(now):
		return nil, fmt.Errorf("the desired CA certificate is valid only from %s", formatTime(root.NotBefore))
	case bytes.Equal(root.Raw, current.Raw):
		return nil, nil
	case equalPublicKeys(current.PublicKey, root.PublicKey):
		//lint:ignore ST1005 Docker's words
		return nil, errors.New("Cannot update to a cert with an identical key")
	}

	return prepareRotation(a, next, now)
}

// prepareRotation cross-signs next with a's root and generates join tokens for it.
func prepareRotation(a, next *cluster.Authority, now time.Time) (*cluster.NextRoot, error) {
	cross, err := crossSign(a, next.Cert, now)
	if err != nil {
		return nil, err
	}

	return &cluster.NextRoot{
		Cert:        next.Cert,
		PrivateKey:  next.PrivateKey,
		CrossSigned: cross,
		Began:       now,
		Tokens:      swarm.JoinTokens{Worker: NewToken(next.Cert), Manager: NewToken(next.Cert)},
	}, nil
}

// crossSign returns a certificate for the next root's key, signed by a's current root.
func crossSign(a *cluster.Authority, nextPEM []byte, now time.Time) ([]byte, error) {
	root, key, err := parseAuthority(a.Cert, a.PrivateKey)
	if err != nil {
		return nil, err
	}
	if root.MaxPathLen == 0 && root.MaxPathLenZero {
		return nil, errors.New(
			"the swarm's root certificate allows no intermediate CA (pathlen:0): it cannot cross-sign a new root")
	}

	next, err := parseRoot(nextPEM)
	if err != nil {
		return nil, err
	}

	tmpl := &x509.Certificate{
		RawSubject:            next.RawSubject,
		SubjectKeyId:          next.SubjectKeyId,
		AuthorityKeyId:        root.SubjectKeyId,
		NotBefore:             order.Latest(root.NotBefore, next.NotBefore),
		NotAfter:              order.Earliest(root.NotAfter, next.NotAfter),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	if !tmpl.NotAfter.After(now) {
		return nil, fmt.Errorf("the swarm's root certificate expired at %s and it is %s now",
			formatTime(root.NotAfter), formatTime(now))
	}

	der, err := x509.CreateCertificate(rand.Reader, tmpl, root, next.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("cross-signing the new root certificate: %w", err)
	}

	return encodePEM(pemCertificate, der), nil
}

// currentSigner returns the root and key that sign node certificates, and the cross-signed certificate that chains
// them to the previous root. During a rotation, the next root signs.
func currentSigner(a *cluster.Authority) (*x509.Certificate, crypto.Signer, []byte, error) {
	if n := a.Next; n != nil {
		root, key, err := parseAuthority(n.Cert, n.PrivateKey)
		return root, key, n.CrossSigned, err
	}

	root, key, err := parseAuthority(a.Cert, a.PrivateKey)
	return root, key, a.CrossSigned, err
}

func parseAuthority(certPEM, keyPEM []byte) (*x509.Certificate, crypto.Signer, error) {
	root, err := parseRoot(certPEM)
	if err != nil {
		return nil, nil, err
	}

	key, err := parseKey(keyPEM)
	if err != nil {
		return nil, nil, fmt.Errorf("the swarm's root key: %w", err)
	}
	if !equalPublicKeys(key.Public(), root.PublicKey) {
		return nil, nil, errors.New("the swarm's root key does not belong to its certificate")
	}

	return root, key, nil
}

// parseKey parses a PEM private key in PKCS #8, SEC 1 or PKCS #1 form. Its errors never quote the key.
func parseKey(keyPEM []byte) (crypto.Signer, error) {
	var block *pem.Block
	for rest := keyPEM; ; {
		block, rest = pem.Decode(rest)
		if block == nil {
			return nil, errors.New("it is missing, or not PEM")
		}
		if block.Type != "EC PARAMETERS" { // openssl writes them before the key
			break
		}
	}

	if block.Headers["DEK-Info"] != "" || block.Type == "ENCRYPTED PRIVATE KEY" {
		return nil, errors.New("it is encrypted; give it without a passphrase")
	}

	var key any
	var err error
	switch block.Type {
	case "EC PRIVATE KEY":
		key, err = x509.ParseECPrivateKey(block.Bytes)
	case "RSA PRIVATE KEY":
		key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	default:
		key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
	}

	s, ok := key.(crypto.Signer)
	if err != nil || !ok {
		return nil, errors.New("it cannot be read")
	}

	return s, nil
}

func equalPublicKeys(a, b crypto.PublicKey) bool {
	k, ok := a.(interface{ Equal(crypto.PublicKey) bool })
	return ok && k.Equal(b)
}

// TLSInfo returns the API's description of a swarm's CA: the trust root and the current issuer.
func TLSInfo(a *cluster.Authority) (swarm.TLSInfo, error) {
	issuer, _, _, err := currentSigner(a)
	if err != nil {
		return swarm.TLSInfo{}, err
	}

	return swarm.TLSInfo{
		TrustRoot:           string(a.Cert),
		CertIssuerSubject:   issuer.RawSubject,
		CertIssuerPublicKey: issuer.RawSubjectPublicKeyInfo,
	}, nil
}

// TLSInfo returns the API's description of a node's certificate. The issuer is the cross-signed certificate or the
// root. The result is cached, since every heartbeat needs it, and must not be modified.
func (id *Identity) TLSInfo() swarm.TLSInfo { return id.tlsInfo }

func (id *Identity) readTLSInfo(root *x509.Certificate) swarm.TLSInfo {
	info := swarm.TLSInfo{TrustRoot: string(id.RootPEM), CertIssuerSubject: id.Cert.Leaf.RawIssuer}
	for _, c := range append([]*x509.Certificate{root}, id.chain[1:]...) {
		if id.Cert.Leaf.CheckSignatureFrom(c) == nil {
			info.CertIssuerPublicKey = c.RawSubjectPublicKeyInfo
		}
	}
	return info
}

// IssuedByFormerRoot reports whether cert names the swarm's previous root as its issuer. It does not verify the
// signature.
func (id *Identity) IssuedByFormerRoot(cert *x509.Certificate) bool {
	for _, c := range id.chain[1:] {
		if cert != nil && len(c.AuthorityKeyId) > 0 && bytes.Equal(c.AuthorityKeyId, cert.AuthorityKeyId) {
			return true
		}
	}
	return false
}

func parseChain(ders [][]byte) ([]*x509.Certificate, error) {
	var out []*x509.Certificate
	for _, der := range ders {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("the node's certificate: %w", err)
		}

		out = append(out, c)
	}

	return out, nil
}

// Leeway is the clock skew that certificate verification tolerates. Certificates are also backdated by an hour, for
// peers with slow clocks.
const Leeway = 10 * time.Minute

// verificationTime returns now, clamped to the certificate's validity period. ok is false if that moves it by more
// than [Leeway].
func verificationTime(c *x509.Certificate, now time.Time) (at time.Time, ok bool) {
	switch {
	case now.Before(c.NotBefore):
		return c.NotBefore, !now.Add(Leeway).Before(c.NotBefore)
	case now.After(c.NotAfter):
		return c.NotAfter, !now.Add(-Leeway).After(c.NotAfter)
	}
	return now, true
}

// ValidAt returns an error if the identity's certificate is invalid at now, even allowing for [Leeway].
func ValidAt(id *Identity, now time.Time) error {
	_, err := VerifyPeer(id.chain, id.Roots, now)
	return err
}
