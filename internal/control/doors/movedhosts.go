package doors

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// This file compares a stack's new routes and ports with what another stack has, or had, at the same addresses.

// ListNewRoutes returns the routes of after whose requests have reached no service of before.
func ListNewRoutes(before, after *Doors) []*Door {
	had := before.ListAddresses()
	return filter(after.All, func(d *Door) bool {
		return !d.isPort() && d.Router.IsOnEdge && len(d.Services) > 0 && !had[d.Address] && !before.Serves(d)
	})
}

// ListLost returns the routes that a stack has lost. It reads no labels unless one may have a host name of the routes.
func ListLost(former []cluster.FormerService, routes []*Door) *Doors {
	for host := range (&Doors{All: routes}).listHosts() {
		hasHost := func(key string) bool { return strings.Contains(key, host) }
		hadHost := func(f cluster.FormerService) bool { return slices.ContainsFunc(f.Lost, hasHost) }
		if slices.ContainsFunc(former, hadHost) {
			return List(nil, nil).WithFormer(former).recall()
		}
	}
	return List(nil, nil)
}

// ListOnHosts returns the doors of those services that have a host name of the routes.
func ListOnHosts(specs map[string]swarm.ServiceSpec, routes []*Door) *Doors {
	hosts, specs := (&Doors{All: routes}).listHosts(), maps.Clone(specs)
	maps.DeleteFunc(specs, func(_ string, spec swarm.ServiceSpec) bool {
		return !hasCommonKey(hosts, ListOne(&spec).listHosts())
	})
	return List(nil, specs)
}

// FindOwner returns the service whose router gets the requests of another list's route by its host name, or "".
func (l *Doors) FindOwner(route *Door) string {
	for _, p := range listProbes(route) {
		for _, d := range l.serveAnyScheme(p) {
			if d.Router.namesHost(p.request.Host) {
				return d.Owner
			}
		}
	}
	return ""
}

// FindTakenOver returns what some routes of after open, if they take the place of another stack's lost ones.
func FindTakenOver(lost, after *Doors, routes []*Door) []Opening {
	return filter((&comparison{before: lost, after: after}).run(), func(o Opening) bool {
		isOfRoute := func(d *Door) bool { return d.Router == o.Door.Router && d.Covers(o.Door) }
		if o.Door.isPort() || o.Closed.isPort() || o.Door.Router == nil || o.Closed.Router == nil ||
			!slices.ContainsFunc(routes, isOfRoute) || !o.Closed.Router.namesHost(o.Door.examples[0].Host) {
			return false
		}

		// Another program knows nothing of the path that falls to it.
		return !o.Door.isInherited || MayRunSameProgram(new(lost.specs[o.Closed.Owner]), new(after.specs[o.Door.Owner]))
	})
}

// OmitLostPorts returns the ports whose numbers none of the former services has lost.
func OmitLostPorts(ports []*Door, former []cluster.FormerService) []*Door {
	lost := map[string]bool{}
	for _, f := range former {
		for _, key := range f.Lost {
			lost[key] = true
		}
	}
	return filter(ports, func(d *Door) bool { return !lost[d.Address] })
}

// FindTakenPorts returns what some of the list's ports open, if another stack has lost them with the same program.
func (l *Doors) FindTakenPorts(ports []*Door, former []cluster.FormerService) (found []Opening) {
	if len(OmitLostPorts(ports, former)) == len(ports) {
		return nil
	}

	lost, last := List(nil, nil).WithFormer(former).recall(), map[string]*Door{}
	for _, old := range filter(lost.All, (*Door).isPort) {
		last[old.Address] = old
	}

	for _, d := range ports {
		old := last[d.Address]
		if old == nil || !MayRunSameProgram(new(lost.specs[old.Owner]), new(l.specs[d.Owner])) {
			continue
		}

		for _, check := range old.Checks {
			if check.Kind != OffBalancer && !slices.ContainsFunc(d.Checks, check.isKeptBy) && d.Reach != OnlyNodes {
				found = append(found, Opening{Door: d, Closed: old, Check: check})
			}
		}
	}
	return found
}
