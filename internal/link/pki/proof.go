package pki

import (
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// proofPurpose keeps a proof from passing for any other signature of a node's key, and the other way round.
const proofPurpose = "shoal readmission 1\x00"

// maxProofChain allows for a node's certificate and a cross-signed root.
const maxProofChain = 2

// Proof shows that the author of a certificate request has the key of a node's certificate, which may have expired.
type Proof struct {
	// Chain is the node's certificate chain, in DER.
	Chain     [][]byte
	Signature []byte
}

// Prove signs a certificate request with the identity's key.
func (id *Identity) Prove(csrPEM []byte) (Proof, error) {
	signer, ok := id.Cert.PrivateKey.(crypto.Signer)
	if !ok {
		return Proof{}, errors.New("the node's key cannot sign")
	}

	digest := sha256.Sum256(append([]byte(proofPurpose), csrPEM...))
	signature, err := signer.Sign(rand.Reader, digest[:], crypto.SHA256)
	return Proof{Chain: id.Cert.Certificate, Signature: signature}, err
}

// Verify returns the node whose key has signed the request. It ignores the certificate's expiry, so the result alone
// must not grant any access.
func (p Proof) Verify(csrPEM, rootPEM []byte) (Peer, error) {
	if len(p.Chain) == 0 || len(p.Chain) > maxProofChain {
		return Peer{}, fmt.Errorf("the request has %d certificates, and must have 1 to %d", len(p.Chain), maxProofChain)
	}

	chain, err := parseChain(p.Chain)
	if err != nil {
		return Peer{}, err
	}

	root, err := parseRoot(rootPEM)
	if err != nil {
		return Peer{}, err
	}

	roots := x509.NewCertPool()
	roots.AddCert(root)
	peer, err := VerifyPeer(chain, roots, chain[0].NotBefore.Add(time.Second))
	if err != nil {
		return Peer{}, err
	}

	err = chain[0].CheckSignature(x509.ECDSAWithSHA256, append([]byte(proofPurpose), csrPEM...), p.Signature)
	if err != nil {
		return Peer{}, fmt.Errorf("the request is not signed with the key of node %s: %w", peer.NodeID, err)
	}
	return peer, nil
}
