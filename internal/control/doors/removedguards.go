package doors

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
)

// DescribeGuard returns a removed service without its closed routes, and reports whether it has a route with a check.
func DescribeGuard(spec *swarm.ServiceSpec) (g cluster.RemovedGuard, isGuard bool) {
	g.Stack = spec.Labels[cluster.LabelStack]
	g.Service = cluster.FormerService{Name: spec.Name, Image: cluster.ImageOf(spec)}
	g.Service.Exposure.Labels = cluster.ExposureOf(spec).Labels(cluster.AllOfAccess)

	isChecked := func(d *Door) bool { return !d.isPort() && d.Router.IsOnEdge && hasChecks(d) }
	return g, slices.ContainsFunc(ListOne(spec).All, isChecked)
}

// KeepClosed returns those of the removed services that still have routes to keep closed, with these routes. specs
// holds all services of the swarm, and file the middlewares of the edge's Traefik config. networks holds the IDs of
// the networks of the service that is being removed, if there is one.
//
// A route stays closed while its requests may reach what it has guarded through a wider route that lacks one of its
// checks. A router that names the address itself shows what the user wants there.
func KeepClosed(
	guards []cluster.RemovedGuard,
	networks []string,
	specs map[string]swarm.ServiceSpec,
	file map[string]*httproute.Middleware,
) (kept []cluster.RemovedGuard) {
	now := readSwarm(specs, file).list(slices.Sorted(maps.Keys(specs)))

	for _, g := range guards {
		g.Routes = now.listUnguarded(g, networks)
		if len(g.Routes) > 0 {
			kept = append(kept, g)
		}
	}
	return kept
}

// listUnguarded returns the routers of a removed service that [KeepClosed] keeps closed.
func (l *Doors) listUnguarded(g cluster.RemovedGuard, networks []string) (closed []cluster.ClosedRoute) {
	const removed = " removed" // no service can have this name, whereas the old one may be in use again

	spec := specOf(g.Service)
	spec.Labels = map[string]string{cluster.LabelStack: g.Stack}
	maps.Copy(spec.Labels, g.Service.Exposure.Labels)

	then := l.labels.join(readRoutes(nil, map[string]swarm.ServiceSpec{removed: *spec}))
	then.file = l.labels.file

	if len(g.Routes) > 0 { // they are another service's
		networks = nil
	}
	isNeighbor := func(name string) bool { return isNear(new(l.specs[name]), g.Stack, networks) }

	for _, r := range then.listRouters(removed) {
		wasClosed := slices.ContainsFunc(g.Routes, func(old cluster.ClosedRoute) bool { return old.Router == r.Name })
		knowsPath := func(d *Door) bool {
			wasWider := func(old cluster.ClosedRoute) bool { return old.WiderService == d.Owner }
			return slices.ContainsFunc(g.Routes, wasWider) || slices.ContainsFunc(d.Services, func(name string) bool {
				return slices.Contains(r.whole.Services, name) || MayRunSameProgram(spec, new(l.specs[name]))
			})
		}

		backendStays := slices.ContainsFunc(r.whole.Services, func(name string) bool { return name != removed })

		// A route that outranked the router never had its checks. One that rises later must not open what is closed.
		wider := filter(l.listWiderRoutes(r), func(d *Door) bool {
			mayOpen := knowsPath(d) || mayShareBackend(d, wasClosed || backendStays, isNeighbor)
			return mayOpen && (wasClosed || r.compareRank(d.Router) >= 0)
		})
		if len(wider) == 0 {
			continue
		}

		highest := slices.MaxFunc(wider, func(a, b *Door) int { return a.Router.compareRank(b.Router) })
		closed = append(closed, cluster.ClosedRoute{
			Router:       r.Name,
			Rule:         r.rule,
			Priority:     max(r.priority, highest.Router.priority),
			WiderService: wider[0].Owner,
		})
	}
	return closed
}

// mayShareBackend reports whether a wider route of another program may lead to what a dropped router has guarded.
// Either program may be a proxy: a login server in front of the site, or nginx in front of the guarded backend. A page
// for unknown hosts is not, or it would keep every removed site closed.
func mayShareBackend(wider *Door, backendStays bool, isNeighbor func(service string) bool) bool {
	if host := wider.examples[0].Host; host != anyHost && !wider.Router.namesHost(host) {
		return false
	}
	return backendStays || slices.ContainsFunc(wider.Services, isNeighbor)
}

// isNear reports whether a service is in the stack, or on one of the networks.
func isNear(spec *swarm.ServiceSpec, stack string, networks []string) bool {
	isAttached := func(id string) bool { return cluster.UsesNetwork(&spec.TaskTemplate, id) }
	return (stack != "" && spec.Labels[cluster.LabelStack] == stack) || slices.ContainsFunc(networks, isAttached)
}

// listWiderRoutes returns the routes that get the requests of a router which is not in the list, without its checks.
func (l *Doors) listWiderRoutes(r *Router) (wider []*Door) {
	// A visitor whom the rule ClientIP does not match has always gone to the wider route.
	keepsOut := func(c Check) bool { return c.Kind != ClientRule }
	namesAddress := func(d *Door) bool { return !d.isInherited }

	for _, old := range filter(r.doors, hasChecks) {
		for _, p := range listProbes(old) {
			met, overOther := l.serve(p), l.serve(p.overOtherScheme())
			if slices.ContainsFunc(slices.Concat(met, overOther), namesAddress) {
				continue
			}

			met = append(met, filter(overOther, func(d *Door) bool { return protects(r, d.Router) })...)
			wider = append(wider, filter(met, func(d *Door) bool {
				return d.Router.IsOnEdge && slices.ContainsFunc(new(comparison).listLost(old, d), keepsOut)
			})...)
		}
	}
	return wider
}
