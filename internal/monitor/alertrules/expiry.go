package alertrules

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"iter"
	"net/netip"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	kindCA cluster.Kind = "CA"

	// caWarning is longer than a node certificate's default lifetime, which the end of its CA would cut short.
	caWarning = 180 * 24 * time.Hour
)

// authoritiesExpire watches the CA of the nodes, and the CA of a self-signed console.
func authoritiesExpire(w *World) iter.Seq2[cluster.AlertSubject, Verdict] {
	return func(yield func(cluster.AlertSubject, Verdict) bool) {
		if ca, ok := store.Get[*cluster.Authority](w.snap, cluster.SingletonID); ok {
			subject := cluster.AlertSubject{Kind: kindCA, ID: "swarm", Name: "of the swarm"}
			if !yield(subject, w.judgeCA(ca.Cert, "replace it with 'shoal swarm ca --rotate'")) {
				return
			}
		}

		if console := w.snap.Console(); console != nil && console.Spec.SelfSigned {
			const remedy = "run 'shoal console stop', serve the console again, and give clients the new CA"
			subject := cluster.AlertSubject{Kind: kindCA, ID: "console", Name: "of the console"}
			yield(subject, w.judgeCA([]byte(console.CA.Cert), remedy))
		}
	}
}

func (w *World) judgeCA(certPEM []byte, remedy string) Verdict {
	block, _ := pem.Decode(certPEM)
	if block == nil {
		return unknown()
	}

	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return unknown()
	}

	// A CA that an admin has brought may be short-lived, and would always expire soon.
	left := cert.NotAfter.Sub(w.now)
	if left > min(caWarning, cert.NotAfter.Sub(cert.NotBefore)/4) {
		return fine("was replaced")
	}

	v := problem("is valid only until %s", cert.NotAfter.UTC().Format(expiryLayout))
	v.Critical = left <= expiryWarning
	return v.because(remedy)
}

func registryLoginRefused(w *World, l *cluster.RegistryLogin) (cluster.AlertSubject, Verdict) {
	subject := cluster.AlertSubject{Kind: cluster.KindRegistryLogin, ID: l.Key(), Name: l.Key()}
	isRefused, isKnown := w.signals.RefusedLogins[l.Key()]
	switch {
	case !isKnown:
		return subject, unknown()
	case !isRefused:
		return subject, fine("is accepted again")
	}
	return subject, problem("is refused by the registry").
		because("the credentials may have expired: replace them with 'shoal registry login'")
}

// describeExpiredWorker returns the verdict on a worker that is down and asks for a readmission from an address.
func describeExpiredWorker(n *cluster.Node, from netip.Addr) Verdict {
	v := problem("is down because its certificate has expired")
	if n.IsKnownAt(from) {
		return v.because(fmt.Sprintf("run 'shoal node readmit %s'", nodeName(n)))
	}
	return v.because(fmt.Sprintf("it connects from a new address: if %s is your machine, "+
		"run 'shoal node readmit --from %[1]s %s'", from, nodeName(n)))
}
