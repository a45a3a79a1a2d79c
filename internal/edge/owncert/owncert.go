// Package owncert reads a certificate and its key as people save them, and puts them into the form that TLS needs.
//
// The blocks may come in any order, with any text between them. The key picks the certificate, and that picks its
// issuers. Errors are for the user, and quote nothing of the key.
package owncert

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
)

// clockTolerance lets a certificate pass that was just issued by an authority whose clock is ahead.
const clockTolerance = 5 * time.Minute

// Read returns the record, without its secret's name, for a file with a certificate that is valid now. The warnings
// name what some clients will refuse.
func Read(file []byte, now time.Time) (_ *cluster.OwnCertificate, warnings []string, _ error) {
	key, certs, err := decodeFile(file)
	if err != nil {
		return nil, nil, err
	}
	if err := checkStrength(key); err != nil {
		return nil, nil, err
	}

	leaf, err := findLeaf(key, certs)
	if err != nil {
		return nil, nil, err
	}
	if err := checkLeaf(leaf, now); err != nil {
		return nil, nil, err
	}

	pair, err := encodePair(buildChain(leaf, certs), key)
	if err != nil {
		return nil, nil, err
	}

	info := cluster.OwnCertificateInfo{Names: hostNames(leaf), Issuer: issuerName(leaf), NotAfter: leaf.NotAfter}
	return &cluster.OwnCertificate{OwnCertificateInfo: info, Pair: pair}, listWarnings(leaf, certs), nil
}

// Load returns the certificate in a file, ready to be served. Unlike [Read], it judges neither its names, nor its
// dates, nor its key's size.
func Load(file []byte) (*tls.Certificate, error) {
	key, certs, err := decodeFile(file)
	if err != nil {
		return nil, err
	}

	leaf, err := findLeaf(key, certs)
	if err != nil {
		return nil, err
	}

	out := &tls.Certificate{PrivateKey: key, Leaf: leaf}
	for _, cert := range buildChain(leaf, certs) {
		out.Certificate = append(out.Certificate, cert.Raw)
	}
	return out, nil
}

// findLeaf returns the key's certificate. A renewal may keep the key, so of several it returns the one that ends last.
func findLeaf(key crypto.Signer, certs []*x509.Certificate) (leaf *x509.Certificate, _ error) {
	for _, cert := range certs {
		if isKeyOf(key, cert.PublicKey) && (leaf == nil || cert.NotAfter.After(leaf.NotAfter)) {
			leaf = cert
		}
	}
	if leaf == nil {
		return nil, errors.New("the key fits none of the certificates: use the key with which the certificate " +
			"was requested, and the site's certificate as well as its issuers'")
	}
	return leaf, nil
}

func isKeyOf(key crypto.Signer, public crypto.PublicKey) bool {
	own, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && own.Equal(public)
}

func checkLeaf(leaf *x509.Certificate, now time.Time) error {
	const layout = "2006-01-02 15:04 MST"
	forServers := len(leaf.ExtKeyUsage) == 0 || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageServerAuth) ||
		slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)

	switch {
	case len(hostNames(leaf)) == 0:
		return errors.New("the certificate has no host name in its subjectAltName, and clients ignore its " +
			"common name: have one issued with DNS:NAME there")
	case !forServers:
		return errors.New("the certificate is not for servers: have one issued with the extendedKeyUsage serverAuth")
	case now.After(leaf.NotAfter):
		return fmt.Errorf("the certificate expired at %s: have a new one issued", leaf.NotAfter.UTC().Format(layout))
	case now.Add(clockTolerance).Before(leaf.NotBefore):
		return fmt.Errorf("the certificate is not valid before %s: try again then, or check the leader's clock",
			leaf.NotBefore.UTC().Format(layout))
	}
	return nil
}

// hostNames returns the names for which a client can ask, sorted. It sends none when it connects to an address.
func hostNames(leaf *x509.Certificate) (names []string) {
	for _, text := range leaf.DNSNames {
		if name, err := httproute.ParseHostPattern(text); err == nil {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

func issuerName(cert *x509.Certificate) string {
	name := cmp.Or(cert.Issuer.CommonName, strings.Join(cert.Issuer.Organization, ", "), cert.Issuer.String())
	return fmt.Sprintf("%.64s", name)
}

// buildChain returns leaf and its issuers, the nearest first. It leaves out roots, which a client must have anyway.
func buildChain(leaf *x509.Certificate, certs []*x509.Certificate) []*x509.Certificate {
	chain := []*x509.Certificate{leaf}
	for i := 0; i < len(chain); i++ {
		for _, cert := range certs {
			if isIssuerOf(cert, chain[i]) && !isIssuerOf(cert, cert) && !slices.ContainsFunc(chain, cert.Equal) {
				chain = append(chain, cert)
			}
		}
	}
	return chain
}

// isIssuerOf goes by names and key IDs. Signatures are for the client to check.
func isIssuerOf(issuer, cert *x509.Certificate) bool {
	sameKey := len(cert.AuthorityKeyId) == 0 || len(issuer.SubjectKeyId) == 0 ||
		bytes.Equal(cert.AuthorityKeyId, issuer.SubjectKeyId)
	return sameKey && bytes.Equal(cert.RawIssuer, issuer.RawSubject)
}

func encodePair(chain []*x509.Certificate, key crypto.Signer) (pair httproute.KeyPair, _ error) {
	for _, cert := range chain {
		pair.Chain += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}))
	}

	der, err := x509.MarshalPKCS8PrivateKey(key)
	pair.Key = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	return pair, err
}

func listWarnings(leaf *x509.Certificate, certs []*x509.Certificate) (warnings []string) {
	if !slices.ContainsFunc(certs, func(cert *x509.Certificate) bool { return isIssuerOf(cert, leaf) }) {
		warnings = append(warnings, fmt.Sprintf("the secret lacks the certificate of the issuer %q: "+
			"unless that is a root, add it, or clients will refuse the site", issuerName(leaf)))
	}
	if len(leaf.IPAddresses) > 0 {
		warnings = append(warnings, "the edge serves the certificate only for its host names, not for its addresses")
	}
	return warnings
}
