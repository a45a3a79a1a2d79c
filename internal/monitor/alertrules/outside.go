package alertrules

import (
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// These subjects are not records.
const (
	kindFloatingAddress cluster.Kind = "floating-address"
	kindCloud           cluster.Kind = "cloud"
)

// Outside holds the leader's view of what leads clients to the swarm.
type Outside struct {
	// Names holds the DNS names, by name.
	Names map[string]cluster.DNSName
	// Floating holds the error of each floating address that the leader fails to hold.
	Floating map[string]error
	// Cloud holds one problem for each service that the load balancer lacks, by its name, and any other under "".
	Cloud map[string]string
}

// publishedNames returns those of a service's DNS names that are in one of the swarm's zones.
func (w *World) publishedNames(s *service) (names []cluster.DNSName) {
	for _, name := range s.DNSNames() {
		if w.snap.DNSZoneOf(name) != nil {
			names = append(names, w.signals.Outside.Names[name])
		}
	}
	return names
}

func leaseFailed(w *World, s *service) Verdict {
	verdict := fine("has no problem in DNS any more")
	for _, name := range w.publishedNames(s) {
		if name.Problem != "" {
			return problem("cannot publish %s", name.Name).because(name.Problem)
		}
		if len(name.Sites) == 0 { // this leader has not tried yet
			verdict = unknown()
		}
	}
	return verdict
}

func siteLost(w *World, s *service) Verdict {
	verdict := fine("has no expired site any more")
	for _, name := range w.publishedNames(s) {
		if site := findLostSite(name.Sites); site != "" {
			return problem("has lost site %s", site).
				because("its lease on " + name.Name + " expired: it is down, has no quorum or cannot reach the zone")
		}

		isUnproven := func(s cluster.DNSSite) bool { return s.State == cluster.LeaseFound }
		if len(name.Sites) == 0 || slices.ContainsFunc(name.Sites, isUnproven) {
			verdict = unknown()
		}
	}
	return verdict
}

func standbyTookOver(w *World, s *service) Verdict {
	verdict := fine("is served by the primary cluster again")
	for _, name := range w.publishedNames(s) {
		if standby, ok := name.FindTakeover(); ok {
			cause := "the primary cluster had stopped serving " + name.Name
			if standby.HasData {
				cause += ", and the standby's volumes may now have newer data"
			}
			return problem("has switched to the standby %s", standby.Site).because(cause + ": see 'shoal dns ls'")
		}

		if len(name.Sites) == 0 { // this leader has not read the zone yet
			return unknown()
		}
		if slices.ContainsFunc(name.Sites, func(site cluster.DNSSite) bool { return site.HasData }) {
			verdict = fine("is served by the primary cluster again, but the standby's volumes may have newer data")
		}
	}
	return verdict
}

// findLostSite returns a site whose leases have all expired, or "". A recovered swarm has a second lease.
func findLostSite(leases []cluster.DNSSite) string {
	for _, l := range leases {
		isLive := func(o cluster.DNSSite) bool { return o.Site == l.Site && o.State != cluster.LeaseExpired }
		if !slices.ContainsFunc(leases, isLive) {
			return l.Site
		}
	}
	return ""
}

func floatingAddresses(w *World) iter.Seq2[cluster.AlertSubject, Verdict] {
	return func(yield func(cluster.AlertSubject, Verdict) bool) {
		var addrs []string
		for _, addr := range w.snap.Swarm().FloatingAddresses() {
			addrs = append(addrs, addr.String())
		}

		slices.Sort(addrs)
		for _, addr := range slices.Compact(addrs) {
			verdict := fine("is up again")
			if err := w.signals.Outside.Floating[addr]; err != nil {
				verdict = problem("is down").because("the leader cannot hold it: " + err.Error())
			}
			if !yield(cluster.AlertSubject{Kind: kindFloatingAddress, ID: addr, Name: addr}, verdict) {
				return
			}
		}
	}
}

func balancerLacksPort(w *World, s *service) Verdict {
	if why := w.signals.Outside.Cloud[s.Spec.Name]; why != "" {
		return problem("lacks a port on the load balancer").because(why)
	}
	if w.signals.Outside.Cloud[""] != "" { // the balancer may not have been asked
		return unknown()
	}
	return fine("lacks no port on the load balancer any more")
}

func cloudFailed(w *World) iter.Seq2[cluster.AlertSubject, Verdict] {
	verdict := fine("works again")
	if why := w.signals.Outside.Cloud[""]; why != "" {
		verdict = problem("fails").because(why)
	}

	return func(yield func(cluster.AlertSubject, Verdict) bool) {
		yield(cluster.AlertSubject{Kind: kindCloud, ID: "cloud", Name: "integration"}, verdict)
	}
}
