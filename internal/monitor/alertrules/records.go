package alertrules

import (
	"iter"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/edge/routes"
)

func receiverFailed(_ *World, r *cluster.Receiver) (cluster.AlertSubject, Verdict) {
	subject := cluster.AlertSubject{Kind: cluster.KindReceiver, ID: r.ID, Name: r.Spec.Name}
	if r.Delivery.Problem == "" {
		return subject, fine("can be reached again")
	}
	return subject, problem("cannot be reached").because(r.Delivery.Problem)
}

func siteCertificates(w *World) iter.Seq2[cluster.AlertSubject, Verdict] {
	return func(yield func(cluster.AlertSubject, Verdict) bool) {
		for _, check := range []Check{orderedCertificates, eachRecord(ownCertificateEnds)} {
			for subject, verdict := range check(w) {
				if !yield(subject, verdict) {
					return
				}
			}
		}
	}
}

func ownCertificateEnds(w *World, c *cluster.OwnCertificate) (cluster.AlertSubject, Verdict) {
	subject := cluster.AlertSubject{Kind: cluster.KindOwnCertificate, ID: c.Secret, Name: c.Secret}
	end := c.NotAfter.UTC().Format(expiryLayout)
	switch {
	case !c.EndsSoon(w.now):
		return subject, fine("was replaced")
	case w.snap.Edge() == nil && w.snap.Console() == nil:
		return subject, fine("is no longer used")
	}
	return subject, problem("is valid only until %s", end).because(c.Remedy())
}

// renewalPatience is how long the renewal of a certificate may fail before it raises an alert.
const renewalPatience = 24 * time.Hour

func orderedCertificates(w *World) iter.Seq2[cluster.AlertSubject, Verdict] {
	served := sync.OnceValue(func() map[string]bool { return routes.Build(w.snap).CertificateHosts() })

	return eachRecord(func(w *World, c *cluster.Certificate) (cluster.AlertSubject, Verdict) {
		subject := cluster.AlertSubject{Kind: cluster.KindCertificate, ID: c.ID, Name: c.ID}
		hasFailed := c.Problem != "" || !c.RetryAt.IsZero() // the problem is cleared during each attempt
		keepsFailing := hasFailed && w.now.Sub(c.RenewAt) >= renewalPatience
		endsSoon := !w.now.Before(c.RenewAt) && c.NotAfter.Sub(w.now) <= expiryWarning
		switch {
		case !keepsFailing && !endsSoon:
			return subject, fine("was issued")
		case w.snap.Edge() == nil || !served()[c.ID]:
			return subject, fine("is no longer used")
		case !c.Issued() && c.Problem == "": // an order is under way
			return subject, unknown()
		case !c.Issued():
			return subject, problem("cannot be obtained").because(c.Problem)
		case keepsFailing:
			v := problem("cannot be renewed, and is valid only until %s", c.NotAfter.UTC().Format(expiryLayout))
			v.Critical = endsSoon
			return subject, v.because(c.Problem)
		}
		return subject, problem("is valid only until %s", c.NotAfter.UTC().Format(expiryLayout)).because(c.Problem)
	})(w)
}
