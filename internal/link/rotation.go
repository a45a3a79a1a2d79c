package link

import (
	"crypto/x509"
	"fmt"
	"time"

	"shoal.dev/shoal/internal/link/pki"
)

// formerRootError returns the refusal for a node that missed a root rotation. The node receives its text.
func formerRootError(cert *x509.Certificate) error {
	return fmt.Errorf("the certificate of node %s was issued by the swarm's root from before the CA was rotated "+
		"(ca --rotate), and the rotation ended without the node", cert.Subject.CommonName)
}

// connExpiry returns when a connection authenticated by cert must close. A certificate that was accepted despite
// having just expired lasts until the end of [pki.Leeway].
func connExpiry(cert *x509.Certificate) time.Time {
	if time.Now().After(cert.NotAfter) {
		return cert.NotAfter.Add(pki.Leeway)
	}
	return cert.NotAfter
}
