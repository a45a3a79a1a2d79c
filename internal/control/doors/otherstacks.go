package doors

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// FindWaysIntoOthers returns what a change of a stack's routers opens in other stacks: by a path on a host name that
// they have, by naming their load balancers, or by no longer guarding one of their paths. It also returns the new
// ways around their routers that guard this stack's services. It calls listOthers only if a route or port has changed.
//
// isRemoval means that services are removed outside a deploy. The edge then closes the paths that would fall to another
// program; see [KeepClosed].
func FindWaysIntoOthers(
	before, after *Doors,
	listOthers func() map[string]swarm.ServiceSpec,
	isRemoval bool,
) []Opening {
	if !after.hasOtherRoutesThan(before) && !before.hasOtherRoutesThan(after) {
		return nil
	}

	all := listOthers()
	others := chooseRelated(before, after, all)
	if len(others) == 0 {
		return nil
	}

	lenders := sync.OnceValue(func() *routeLabels { return readRoutes(nil, all) })
	listWithOthers := func(own *Doors) *Doors {
		specs := maps.Clone(others)
		maps.Copy(specs, own.specs)
		routes := readRoutes(nil, specs)
		routes.lenders = lenders
		return routes.list(slices.Sorted(maps.Keys(specs)))
	}
	isOther := func(service string) bool {
		_, exists := others[service]
		return exists
	}

	return filter(FindOpenings(listWithOthers(before), listWithOthers(after)), func(o Opening) bool {
		if isOther(o.Door.Owner) == isOther(o.Closed.Owner) {
			return false
		}

		// A neighbor's router that leads to this stack's service is one of the stack's own doors.
		isOwn := func(service string) bool { return !isOther(service) }
		if isOther(o.Closed.Owner) && slices.ContainsFunc(o.Closed.Services, isOwn) {
			return true
		}
		if o.Door.isPort() {
			return false
		}

		// Another program knows nothing of the path that falls to it, unless one of the two is a proxy.
		if isOther(o.Door.Owner) {
			knowsPath := slices.ContainsFunc(o.Door.Services, func(service string) bool {
				isSameProgram := MayRunSameProgram(new(before.specs[o.Closed.Owner]), new(others[service]))
				return isSameProgram || slices.Contains(o.Closed.Services, service)
			})
			return knowsPath || (!isRemoval && mayOpenByProxy(o, before, after, others))
		}

		// A router for all hosts, such as one that refuses unknown names, says nothing about a new site.
		takesPath := !o.Closed.isPort() && o.Closed.Router.namesHost(o.Door.examples[0].Host)
		return takesPath || slices.ContainsFunc(o.Door.Services, isOther)
	})
}

// chooseRelated returns those of the other stacks' services that share a host name or a load balancer with a stack, and
// the backends of those. A comparison of all routes of a large swarm would cost their square.
func chooseRelated(before, after *Doors, all map[string]swarm.ServiceSpec) map[string]swarm.ServiceSpec {
	hosts, balancers := after.listHosts(), after.listForeignBalancers()
	maps.Copy(hosts, before.listHosts())
	maps.Copy(balancers, before.listForeignBalancers())

	related, lists, backends := map[string]swarm.ServiceSpec{}, map[string]*Doors{}, maps.Clone(balancers)
	for name, spec := range all {
		lists[name] = ListOne(&spec)
		used := lists[name].listForeignBalancers()
		sharesHost := hasCommonKey(hosts, lists[name].listHosts())
		if sharesHost || hasCommonKey(used, balancers) || hasCommonKey(used, before.labels.balancers) {
			related[name] = spec
		}
		if sharesHost {
			maps.Copy(backends, used)
		}
	}

	for name, list := range lists {
		if hasCommonKey(backends, list.labels.balancers) {
			related[name] = all[name]
		}
	}
	return related
}

// mayOpenByProxy is [mayShareBackend] for a path that falls from a router of before to a route of the others.
func mayOpenByProxy(o Opening, before, after *Doors, others map[string]swarm.ServiceSpec) bool {
	// A visitor whom the rule ClientIP does not match has always gone to the wider route.
	if o.Closed.isPort() || len(o.Door.examples) == 0 || o.Check.Kind == ClientRule {
		return false
	}

	backendStays := slices.ContainsFunc(o.Closed.Services, func(service string) bool {
		_, isOther := others[service]
		_, isOwn := after.specs[service]
		return service != o.Closed.Owner && (isOther || isOwn)
	})
	networks := cluster.SwarmNetworkIDs(new(before.specs[o.Closed.Owner].TaskTemplate))
	isNeighbor := func(service string) bool { return isNear(new(others[service]), "", networks) }
	return mayShareBackend(o.Door, backendStays, isNeighbor)
}

// FindUncovered returns the guarded paths of some services that fall to a wider route of the others when they are gone,
// and the others' routes that then get a wider middleware. Closed.Owner is the removed service.
func FindUncovered(removed, others map[string]swarm.ServiceSpec) []Opening {
	before := List(nil, removed)
	if !before.hasChecks() {
		return nil
	}

	after, listOthers := List(nil, nil), func() map[string]swarm.ServiceSpec { return maps.Clone(others) }
	found := FindWaysIntoOthers(before, after, listOthers, true)
	for _, o := range CompareBorrowers(before, after, listOthers, nil).Openings {
		o.Closed = new(*o.Closed)
		o.Closed.Owner = cmp.Or(o.Check.Service, o.Closed.Owner)
		found = append(found, o)
	}
	return found
}

// hasOtherRoutesThan reports whether a service has routers or load balancers, and other labels for them or other ports
// than in another list.
func (l *Doors) hasOtherRoutesThan(other *Doors) bool {
	for service, defs := range l.labels.defs {
		has, had := cluster.ExposureOf(new(l.specs[service])), cluster.ExposureOf(new(other.specs[service]))
		hasOtherRoutes := !has.SameLabels(had, cluster.AllOfRoutes)
		if (len(defs.Routers) > 0 && hasOtherRoutes) || (len(defs.Services) > 0 && has.Digest() != had.Digest()) {
			return true
		}
	}
	return false
}

// listHosts returns the set of the host names that the routers' rules spell out.
func (l *Doors) listHosts() map[string]bool {
	hosts := map[string]bool{}
	for _, d := range l.All {
		for _, example := range d.examples {
			hosts[example.Host] = true
		}
	}

	delete(hosts, anyHost)
	return hosts
}

// listForeignBalancers returns the set of the load balancers that routers name, and none of the services defines.
func (l *Doors) listForeignBalancers() map[string]bool {
	names := map[string]bool{}
	for _, defs := range l.labels.defs {
		for _, r := range defs.Routers {
			if r.Service != "" && r.Service != labels.NoService && len(l.labels.balancers[r.Service]) == 0 {
				names[r.Service] = true
			}
		}
	}
	return names
}

func (r *Router) namesHost(host string) bool {
	return (&Doors{All: r.doors}).listHosts()[host]
}

func hasCommonKey[V any](set map[string]bool, m map[string]V) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(m)), func(key string) bool { return set[key] })
}
