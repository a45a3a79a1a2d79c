package routes

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

// assignOwnCertificates finds the hosts that an admin's certificate serves. None is ordered for them.
func (t Table) assignOwnCertificates(snap *store.Snapshot) {
	own := snap.OwnCertificates()
	for _, e := range t {
		e.own = own
	}
}

// OwnCertificateOf returns the admin's certificate that serves one of the route's hosts, or nil.
func (e *Entry) OwnCertificateOf(host string) *cluster.OwnCertificate { return e.own.For(host) }

// addOwnCertificates serves the admins' certificates for all their names, since a rule may match a host by a pattern.
// It replaces the ordered certificates of the hosts that they cover, as an edge would prefer those to a wildcard.
func addOwnCertificates(c *httproute.Config, snap *store.Snapshot) {
	own := snap.OwnCertificates()
	for host := range c.Certificates {
		if own.For(host) != nil {
			delete(c.Certificates, host)
		}
	}

	for name, cert := range own {
		c.Certificates[name] = cert.Pair
	}
}
