package doors

import (
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// This file finds the routers that get a request, by the edge's rules.

// probe is a request that stands for the visitors of a door.
type probe struct {
	door    *Door
	request httproute.Request
	scheme  string
}

// at returns the probe with another path.
func (p probe) at(path string) probe {
	p.request.Path = path
	return p
}

func (p probe) overOtherScheme() probe {
	p.scheme = map[string]string{"http": "https", "https": "http"}[p.scheme]
	return p
}

// listProbes returns the requests by which a route is compared. Those below its paths tell Path from PathPrefix.
func listProbes(d *Door) (probes []probe) {
	for _, scheme := range d.Router.Schemes {
		for _, example := range d.examples {
			below := example
			below.Path = strings.TrimRight(example.Path, "/") + "/-"

			probes = append(probes, probe{d, example, scheme})
			if !d.isConditional && d.Router.matches(&below) {
				probes = append(probes, probe{d, below, scheme})
			}
		}
	}
	return probes
}

// listOwnProbes is [listProbes], and adds those over the other scheme unless they reach another route. A change can
// open an address there too: it may add a wider route, or remove a route that [protects] one.
func (l *Doors) listOwnProbes(d *Door) []probe {
	probes := listProbes(d)
	if len(d.Router.Schemes) > 1 {
		return probes
	}

	for _, p := range probes {
		if met := l.serve(p.overOtherScheme()); len(met) == 0 || met[0].Router == d.Router {
			probes = append(probes, p.overOtherScheme())
		}
	}
	return probes
}

// serve returns the doors that a probe meets. There are several if services have routers of the same rank, since the
// specs do not tell which of them is older. There is none if the request is redirected or not found.
func (l *Doors) serve(p probe) []*Door {
	met := l.match(p)
	if len(met) == 0 {
		return nil
	}

	// A stricter route for the other scheme applies too, or its login would be void.
	if other := l.match(p.overOtherScheme()); len(other) > 0 && protects(other[0].Router, met[0].Router) {
		met = other
	}
	return slices.DeleteFunc(met, func(d *Door) bool { return len(d.Services) == 0 })
}

// protects reports whether a router restricts a part of what a broader one serves to anyone.
func protects(r, broad *Router) bool {
	isRestricted := func(d *Door) bool { return d.Has(BasicAuth) || d.Has(ForwardAuth) || d.Has(Allowlist) }
	isShared := func(service string) bool { return slices.Contains(broad.whole.Services, service) }

	isStricter := (isRestricted(&r.whole) && !isRestricted(&broad.whole)) ||
		(r.whole.Has(SignIn) && !broad.whole.Has(SignIn))
	return isStricter && r.IsOnEdge && r.compareRank(broad) > 0 && slices.ContainsFunc(r.whole.Services, isShared)
}

// match returns a door for each service that has a router of the highest rank for a probe.
func (l *Doors) match(p probe) (met []*Door) {
	meetsCondition := l.findCondition(p)
	for _, r := range l.routers {
		if len(met) > 0 && met[0].Router.compareRank(r) > 0 {
			break
		}

		isOutranked := slices.ContainsFunc(met, func(d *Door) bool { return d.Owner == r.whole.Owner })
		if isOutranked || !slices.Contains(r.Schemes, p.scheme) || (!r.matches(&p.request) && !meetsCondition(r)) {
			continue
		}

		d := r.newDoor(p.door.Address, p.request)
		d.isInherited = !r.hasAddress(d.Address)
		met = append(met, d)
	}
	return met
}

// findCondition returns a function that reports whether a probe counts as a request for a router, although it lacks
// what that asks for, such as a header. It does for its own rule. If that is gone, it was probably edited, and any
// conditional rule for the same host and path takes its place.
func (l *Doors) findCondition(p probe) func(*Router) bool {
	hasRule := func(r *Router) bool { return r.rule == p.door.Router.rule }
	switch {
	case !p.door.isConditional:
		return func(*Router) bool { return false }
	case slices.ContainsFunc(l.routers, hasRule):
		return hasRule
	}

	isSame := func(r httproute.Request) bool { return r.Host == p.request.Host && r.Path == p.request.Path }
	hasExample := func(d *Door) bool { return d.isConditional && slices.ContainsFunc(d.examples, isSame) }
	return func(r *Router) bool { return slices.ContainsFunc(r.doors, hasExample) }
}

// serveAnyScheme is [Doors.serve]. If the probe's scheme leads nowhere, it returns the doors of the other one.
func (l *Doors) serveAnyScheme(p probe) []*Door {
	for _, p.scheme = range []string{p.scheme, "https", "http"} {
		if met := l.serve(p); len(met) > 0 {
			return met
		}
	}
	return nil
}

// Serves reports whether the requests for the address of another list's route reach a service.
func (l *Doors) Serves(route *Door) bool {
	return slices.ContainsFunc(listProbes(route), func(p probe) bool { return len(l.serveAnyScheme(p)) > 0 })
}
