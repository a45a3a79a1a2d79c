package routes

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
)

// assignWildcards finds the hosts that use a wildcard's certificate instead of their own: as in Traefik, if their
// router names it, and if only that wildcard puts them into DNS. A challenge record below such a host would hide it
// from clients (RFC 4592).
func (t Table) assignWildcards(snap *store.Snapshot) {
	if snap.Count(cluster.KindDNSZone) == 0 {
		return
	}

	published := snap.ServicesByDNSName()
	for _, e := range t {
		e.wildcards = map[string]string{}
		s, ok := snap.ServiceByName(e.Service)
		isPreview := ok && snap.PreviewOf(s) != nil // or previews would use up what the authority allows a domain

		for _, host := range e.Router.Hosts {
			wildcard := httproute.WildcardFor(host)
			covered := slices.Contains(e.Router.Hosts, wildcard) || published[wildcard] != nil && published[host] == nil
			if (covered || isPreview) && snap.DNSZoneOf(wildcard) != nil {
				e.wildcards[host] = wildcard
			}
		}
	}
}

// CertificateName returns the ID of the certificate for one of the route's hosts.
func (e *Entry) CertificateName(host string) string { return cmp.Or(e.wildcards[host], host) }

// addSupersededCertificates lets a host keep its own certificate until its wildcard has one.
func (t Table) addSupersededCertificates(c *httproute.Config, snap *store.Snapshot) {
	for _, e := range t {
		for host, wildcard := range e.wildcards {
			_, replaced := c.Certificates[wildcard]
			if cert, ok := store.Get[*cluster.Certificate](snap, host); ok && cert.Issued() && !replaced {
				c.Certificates[host] = cert.Pair
			}
		}
	}
}
