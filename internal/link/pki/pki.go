// Package pki implements the swarm's certificate authority: its root, join tokens and node certificates.
//
// It defines the formats of tokens and certificates, and maps a certificate to a node. It never uses the network or
// reads the clock, and touches the disk only in [SaveIdentity] and [LoadIdentity]. Authorization happens elsewhere.
package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/order"
)

const (
	// rootValidity and rootName are Swarm's (swarmkit ca.RootCAExpiration, ca.rootCN).
	rootValidity = 20 * 365 * 24 * time.Hour
	rootName     = "swarm-ca"

	// backdate is how far a peer's clock may be behind the issuer's; Swarm's value (swarmkit ca.CertBackdate).
	backdate = time.Hour

	// DefaultValidity is the default lifetime of a node's certificate, as in Docker.
	DefaultValidity = 90 * 24 * time.Hour
	// MinValidity is the shortest certificate lifetime that Docker accepts.
	MinValidity = time.Hour

	// A node's role is its certificate's organizational unit, and also one of its DNS names. The values are Swarm's
	// (swarmkit ca.ManagerRole, ca.WorkerRole).
	ouManager = "swarm-manager"
	ouWorker  = "swarm-worker"

	pemCertificate = "CERTIFICATE"
	pemPrivateKey  = "PRIVATE KEY"
	pemRequest     = "CERTIFICATE REQUEST"

	// maxRequestBytes limits a certificate request. Ours take about 450 bytes.
	maxRequestBytes = 16 << 10
)

// NewAuthority generates a swarm's root CA: ECDSA P-256, self-signed, valid for 20 years.
func NewAuthority(now time.Time) (*cluster.Authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generating the swarm's root key: %w", err)
	}

	tmpl := &x509.Certificate{
		Subject:               pkix.Name{CommonName: rootName},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(rootValidity),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLen:            1, // allows for a cross-signed successor in a rotation
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("signing the swarm's root certificate: %w", err)
	}

	keyPEM, err := encodeKey(key)
	if err != nil {
		return nil, err
	}

	return &cluster.Authority{ID: cluster.SingletonID, Cert: encodePEM(pemCertificate, der), PrivateKey: keyPEM}, nil
}

// NewRequest generates a node's key (ECDSA P-256, PKCS #8) and a certificate request for it. The request has no
// subject, because the CA assigns the node's identity.
func NewRequest() (keyPEM, csrPEM []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("generating the node's key: %w", err)
	}

	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, nil, fmt.Errorf("creating the certificate request: %w", err)
	}

	keyPEM, err = encodeKey(key)
	if err != nil {
		return nil, nil, err
	}

	return keyPEM, encodePEM(pemRequest, der), nil
}

// KeyOfRequest returns the public key of a certificate request, in DER, after checking the request's signature.
func KeyOfRequest(csrPEM []byte) ([]byte, error) {
	csr, err := parseRequest(csrPEM)
	if err != nil {
		return nil, err
	}
	return csr.RawSubjectPublicKeyInfo, nil
}

// Sign issues a node's certificate and returns it in PEM, followed by the cross-signed certificate if there is one.
// It uses only the request's public key, after checking the request's signature.
//
// The certificate is valid from an hour before now until now plus validity, but never outside the validity of the
// root, or of either root during a rotation.
func Sign(a *cluster.Authority, csrPEM []byte, node Peer, validity time.Duration, now time.Time) ([]byte, error) {
	ou, err := ouForRole(node.Role)
	if err != nil {
		return nil, err
	}
	if node.SwarmID == "" || node.NodeID == "" || validity <= 0 {
		return nil, fmt.Errorf("a certificate for node %q of swarm %q that is valid for %s cannot be signed",
			node.NodeID, node.SwarmID, validity)
	}

	csr, err := parseRequest(csrPEM)
	if err != nil {
		return nil, err
	}

	root, key, chain, err := currentSigner(a)
	if err != nil {
		return nil, err
	}

	notBefore := order.Latest(now.Add(-backdate), root.NotBefore)
	notAfter := order.Earliest(now.Add(validity), root.NotAfter)
	if a.Next != nil { // during a rotation, peers verify it against the old root
		trusted, err := parseRoot(a.Cert)
		if err != nil {
			return nil, err
		}

		notBefore = order.Latest(notBefore, trusted.NotBefore)
		notAfter = order.Earliest(notAfter, trusted.NotAfter)
	}

	if !notAfter.After(now) {
		return nil, fmt.Errorf("the swarm's root certificate expired at %s and it is %s now",
			formatTime(root.NotAfter), formatTime(now))
	}

	tmpl := &x509.Certificate{
		Subject: pkix.Name{
			CommonName:         node.NodeID,
			OrganizationalUnit: []string{ou},
			Organization:       []string{node.SwarmID},
			SerialNumber:       strconv.FormatUint(node.SignedAt, 10),
		},
		DNSNames:              []string{ou, node.NodeID},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, root, csr.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("signing the certificate of node %s: %w", node.NodeID, err)
	}

	return append(encodePEM(pemCertificate, der), chain...), nil
}

// VerifyPeer verifies chain against roots and returns the node that its first certificate identifies.
// The others serve as intermediates. It tolerates a clock skew of [Leeway].
func VerifyPeer(chain []*x509.Certificate, roots *x509.CertPool, now time.Time) (Peer, error) {
	if len(chain) == 0 || chain[0] == nil {
		return Peer{}, errors.New("no certificate was presented")
	}

	cert := chain[0]
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}

	name := cert.Subject.CommonName
	at, ok := verificationTime(cert, now)
	switch {
	case ok:
	case now.Before(cert.NotBefore):
		return Peer{}, fmt.Errorf("the certificate of node %s is valid only from %s and it is %s here: "+
			"the clocks of the two hosts differ; set them by NTP",
			name, formatTime(cert.NotBefore), formatTime(now))
	default:
		return Peer{}, fmt.Errorf("the certificate of node %s expired at %s and it is %s here: "+
			"the node was away for too long, or a clock is wrong; "+
			"set the clock, or run 'shoal node readmit'", name, formatTime(cert.NotAfter), formatTime(now))
	}

	_, err := cert.Verify(x509.VerifyOptions{
		Roots:         roots,
		Intermediates: intermediates,
		CurrentTime:   at,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		return Peer{}, fmt.Errorf("the certificate of node %s is not of this swarm: %w", name, err)
	}

	p := Peer{NodeID: name}
	p.SignedAt, _ = strconv.ParseUint(cert.Subject.SerialNumber, 10, 64) // earlier versions left it empty
	if len(cert.Subject.Organization) == 1 {
		p.SwarmID = cert.Subject.Organization[0]
	}

	ou := ""
	if len(cert.Subject.OrganizationalUnit) == 1 {
		ou = cert.Subject.OrganizationalUnit[0]
	}

	switch ou {
	case ouManager:
		p.Role = swarm.NodeRoleManager
	case ouWorker:
		p.Role = swarm.NodeRoleWorker
	}

	hasSubject := p.NodeID != "" && p.SwarmID != "" && p.Role != ""
	if !hasSubject || cert.VerifyHostname(ou) != nil || cert.VerifyHostname(p.NodeID) != nil {
		return Peer{}, fmt.Errorf("the certificate names no node of a swarm: %s", cert.Subject)
	}

	return p, nil
}

func ouForRole(role swarm.NodeRole) (string, error) {
	switch role {
	case swarm.NodeRoleManager:
		return ouManager, nil
	case swarm.NodeRoleWorker:
		return ouWorker, nil
	}
	return "", fmt.Errorf("unknown node role: %q", role)
}

func parseRequest(csrPEM []byte) (*x509.CertificateRequest, error) {
	if len(csrPEM) > maxRequestBytes {
		return nil, fmt.Errorf("the certificate request has %d bytes, at most %d are accepted",
			len(csrPEM), maxRequestBytes)
	}

	block, _ := pem.Decode(csrPEM)
	if block == nil || block.Type != pemRequest {
		return nil, errors.New("the certificate request is not PEM")
	}

	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("the certificate request cannot be read: %w", err)
	}

	switch k := csr.PublicKey.(type) {
	case *ecdsa.PublicKey:
		if k.Curve != elliptic.P256() && k.Curve != elliptic.P384() {
			return nil, fmt.Errorf("the certificate request has a key on the curve %s; P-256 and P-384 are accepted",
				k.Params().Name)
		}
	case *rsa.PublicKey:
		return nil, errors.New("the certificate request has an RSA key; ECDSA is accepted")
	default:
		return nil, fmt.Errorf("the certificate request has a key of the type %T; ECDSA is accepted", k)
	}

	if err := csr.CheckSignature(); err != nil {
		return nil, fmt.Errorf("the certificate request is not signed with its own key: %w", err)
	}

	return csr, nil
}

func parseRoot(rootPEM []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(rootPEM)
	if block == nil || block.Type != pemCertificate {
		return nil, errors.New("the swarm's root certificate is not PEM")
	}

	root, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("the swarm's root certificate cannot be read: %w", err)
	}
	if !root.IsCA {
		return nil, fmt.Errorf("the certificate %q is not a CA certificate", root.Subject.CommonName)
	}

	return root, nil
}

// RootPEM returns a root certificate's PEM text, from which the digest in join tokens is computed.
func RootPEM(root *x509.Certificate) []byte { return encodePEM(pemCertificate, root.Raw) }

func encodeKey(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, errors.New("the key cannot be encoded")
	}
	return encodePEM(pemPrivateKey, der), nil
}

func encodePEM(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
