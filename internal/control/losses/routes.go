package losses

import (
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxAddresses bounds the hosts times the paths of one rule. A larger rule is known only by its text.
const maxAddresses = 64

// route is one address of a router. Routes are compared by address, so their names and the labels' syntax can change.
type route struct {
	service string
	// address is HOST[/PATH], and example a request for it. If the rule asks for more, such as a header, address is the
	// rule's text and example is nil.
	address string
	example *httproute.Request
	matches func(*httproute.Request) bool

	priority      int
	schemes       []string
	isEnabled     bool // the edge serves it; otherwise a Traefik may
	onlyRedirects bool
	checks        []accessCheck
}

// deriveRoutes fills in the routes of services, which may use each other's middlewares.
func deriveRoutes(services ...*service) {
	definitions, ofStack := make([]*labels.Definitions, len(services)), middlewares{}
	for i, s := range services {
		definitions[i], _ = labels.Claimed(s.spec.Labels)
		maps.Copy(ofStack, definitions[i].Middlewares)
	}

	for i, s := range services {
		known := maps.Clone(ofStack)
		maps.Copy(known, definitions[i].Middlewares)

		s.sharedChecks = map[string][]accessCheck{}
		for name := range definitions[i].Middlewares {
			s.sharedChecks[name] = known.listChecks(name)
		}

		for _, name := range sortedKeys(definitions[i].Routers) {
			router := definitions[i].Routers[name]
			s.routes = append(s.routes, splitRouter(s, router, known)...)
			for _, used := range known.expand(router.Middlewares) {
				delete(s.sharedChecks, used)
			}
		}
	}
}

// splitRouter returns a route for each address of a router.
func splitRouter(s *service, router *labels.Router, known middlewares) (all []*route) {
	rule, err := httproute.ParseRule(router.Rule)
	if err != nil {
		return nil // it serves nothing
	}

	whole := route{
		service:   s.name,
		address:   router.Rule,
		matches:   rule.Match,
		priority:  router.Priority,
		schemes:   schemesOf(router),
		isEnabled: labels.WantEdge(s.spec.Labels),
		checks:    known.listChecks(router.Middlewares...),
	}
	sendsToHTTPS := !router.HTTPS && known.redirectsScheme(router.Middlewares)
	whole.onlyRedirects = sendsToHTTPS || router.Service == labels.NoService

	paths := append([]string{"/"}, rule.Paths...)
	if len(rule.Hosts)*len(paths) > maxAddresses {
		return []*route{&whole}
	}

	for _, host := range rule.Hosts {
		for _, path := range paths {
			r := whole
			r.address = host + strings.TrimRight(path, "/")
			r.example = &httproute.Request{Host: host, Path: path, Method: "GET"}
			if rule.Match(r.example) && !slices.ContainsFunc(all, r.hasSameAddress) {
				all = append(all, &r)
			}
		}
	}
	if len(all) == 0 {
		return []*route{&whole}
	}
	return all
}

// schemesOf returns both schemes also for an entry point whose meaning only the edge's settings tell.
func schemesOf(router *labels.Router) []string {
	switch {
	case router.HTTP == router.HTTPS:
		return []string{"http", "https"}
	case router.HTTPS:
		return []string{"https"}
	}
	return []string{"http"}
}

func (r *route) hasSameAddress(other *route) bool { return r.address == other.address }

func (r *route) hasScheme(scheme string) bool { return slices.Contains(r.schemes, scheme) }

// covers reports whether r matches the requests for another route's address.
func (r *route) covers(other *route) bool {
	return r.hasSameAddress(other) || (other.example != nil && r.matches(other.example))
}

// listRoutes returns the stack's routes that keep accepts.
func (v *Inventory) listRoutes(keep func(*route) bool) (all []*route) {
	for _, s := range v.services {
		for _, r := range s.routes {
			if keep(r) {
				all = append(all, r)
			}
		}
	}
	return all
}

func isEnabled(r *route) bool { return r.isEnabled }

// compareRoutes finds the addresses that the stack no longer serves.
func compareRoutes(before, after *Inventory) (found []Loss) {
	remaining := after.listRoutes(isEnabled)
	for _, s := range before.services {
		var lost []string
		for _, old := range s.routes {
			// Another service's wider route would get the requests too, but does not know what to do with them.
			replaces := func(r *route) bool { return r.hasSameAddress(old) || (r.service == s.name && r.covers(old)) }
			keepsHTTPS := func(r *route) bool { return r.hasScheme("https") && replaces(r) }
			switch {
			case !old.isEnabled:
			case !slices.ContainsFunc(remaining, replaces):
				lost = append(lost, old.address)
			case old.hasScheme("https") && !slices.ContainsFunc(remaining, keepsHTTPS):
				lost = append(lost, old.address+" over HTTPS")
			}
		}

		found = appendForNames(found, sortedSet(lost), Loss{
			Kind:   shoalapi.AllowRoutes,
			Text:   s.name + " would no longer serve ",
			Advice: "keep the route in the service's deploy.labels",
		})
	}
	return found
}

// findSharedRoutes finds the new routes that a leftover or a neighbor has too. The edge would split the visitors
// between both, or send all to one.
func findSharedRoutes(before, after *Inventory) (found []Loss) {
	for _, s := range after.services {
		had := before.listRoutes(func(r *route) bool { return r.isEnabled && r.service == s.name })
		added := slices.DeleteFunc(slices.Clone(s.routes), func(r *route) bool {
			return !r.isEnabled || r.onlyRedirects || slices.ContainsFunc(had, r.hasSameAddress)
		})
		if len(added) == 0 {
			continue
		}

		for _, left := range after.services {
			if left.isLeftover {
				found = appendForNames(found, listCommonAddresses(added, left), Loss{
					Kind:   shoalapi.AllowRoutes,
					Text:   s.name + " and " + left.name + ", which is not part of this deploy, would share the route ",
					Advice: "if it replaces that one, add --prune",
				})
			}
		}
		for _, n := range after.neighbors() {
			found = appendForNames(found, listCommonAddresses(added, n), Loss{
				Kind:           shoalapi.AllowRoutes,
				Text:           s.name + " and " + n.name + " would share the route ",
				Advice:         "if both are one project, name its stack with -p; otherwise use another host name",
				HarmsProtected: n.isProtected,
			})
		}
	}
	return found
}

func listCommonAddresses(routes []*route, other *service) (common []string) {
	for _, r := range other.routes {
		if r.isEnabled && !r.onlyRedirects && slices.ContainsFunc(routes, r.hasSameAddress) {
			common = append(common, r.address)
		}
	}
	return sortedSet(common)
}

func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
