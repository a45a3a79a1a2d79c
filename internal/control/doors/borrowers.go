package doors

import (
	"maps"
	"reflect"
	"slices"
	"sync"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// formerLender stands for the services that no longer define a middleware. No service can have this name.
const formerLender = " "

// FindOpeningsAmong is [FindOpenings] with the middlewares that the stack borrows from other stacks. It calls
// listOthers, which returns their services by name, only if the stack uses a middleware that it does not define.
func FindOpeningsAmong(before, after *Doors, listOthers func() map[string]swarm.ServiceSpec) []Opening {
	lenders := sync.OnceValue(func() *routeLabels { return readRoutes(nil, listOthers()) })
	withLenders := func(l *Doors) *Doors {
		routes := *l.labels
		routes.lenders = lenders
		return routes.list(slices.Sorted(maps.Keys(l.specs))).WithFormer(l.former).WithDropped(l.dropped)
	}
	return FindOpenings(withLenders(before), withLenders(after))
}

// Borrowers is what a change of a stack's middlewares does to the routes of other stacks.
type Borrowers struct {
	Openings []Opening
	// Blocked holds the routes that would respond with 503, because a second definition contradicts the first.
	Blocked []*Door
}

// CompareBorrowers compares the middlewares that other stacks' routes get before and after a change of a stack. It
// calls listOthers, which returns those stacks' services by name, only if a middleware comes, changes or goes. former
// holds the other stacks' former services, the oldest first.
func CompareBorrowers(
	before, after *Doors,
	listOthers func() map[string]swarm.ServiceSpec,
	former []cluster.FormerService,
) (found Borrowers) {
	if reflect.DeepEqual(before.listLendable(), after.listLendable()) {
		return found
	}

	others := readRoutes(nil, listOthers())
	had, has := others.join(before.labels), others.join(after.labels)
	had.defineFormer(slices.Concat(former, before.former))

	affected := others.listAffected(had, has)

	// A route that loses a middleware serves nobody, and is compared when that returns.
	isGone := func(c Check) bool { return c.Kind == ForeignMiddleware && len(had.middlewares[c.Name]) > 0 }

	old, now := had.list(affected), has.list(affected)
	found.Openings = filter(FindOpenings(old, now), func(o Opening) bool {
		d := o.Door
		return len(d.Services) > 0 && !d.isPort() && !d.Router.hasRivals && !slices.ContainsFunc(d.Checks, isGone)
	})
	found.Blocked = filter(now.All, func(d *Door) bool {
		hasServed := func(r *Router) bool { return r.Name == d.Router.Name && r.whole.Owner == d.Owner && !r.hasRivals }
		return !d.isPort() && d.Router.IsOnEdge && d.Router.hasRivals && slices.ContainsFunc(old.routers, hasServed)
	})
	return found
}

// FindOpeningsByFile returns what opens at the routes of a swarm's services when the edge's Traefik config has other
// middlewares.
//
// A middleware can go only while the edge is disabled. That counts as the loss of its check, since nothing would be
// left to compare its next form with.
func FindOpeningsByFile(specs map[string]swarm.ServiceSpec, before, after map[string]*httproute.Middleware) []Opening {
	had := readRoutes(nil, specs)
	has := new(*had)
	had.file, has.file = before, map[string]*httproute.Middleware{}
	for name := range before {
		has.file[name] = &httproute.Middleware{}
	}
	maps.Copy(has.file, after)

	affected := filter(had.listAffected(had, has), had.isOnEdge) // a Traefik reads its own file
	return filter(FindOpenings(had.list(affected), has.list(affected)), func(o Opening) bool {
		return len(o.Door.Services) > 0 && !o.Door.isPort()
	})
}

// listAffected names those of the services that have a router whose middlewares differ between two sets of labels.
func (l *routeLabels) listAffected(had, has *routeLabels) []string {
	return filter(slices.Sorted(maps.Keys(l.specs)), func(service string) bool {
		routers := slices.Collect(maps.Values(l.defs[service].Routers))
		return slices.ContainsFunc(routers, func(r *labels.Router) bool {
			return !reflect.DeepEqual(had.expand(service, r.Middlewares), has.expand(service, r.Middlewares))
		})
	})
}

// lendable is the middlewares that a service defines, by name.
type lendable struct {
	middlewares map[string]*httproute.Middleware
	isOnEdge    bool
}

// listLendable returns the middlewares by the services that define them.
func (l *Doors) listLendable() map[string]lendable {
	all := map[string]lendable{}
	for service, defs := range l.labels.defs {
		if len(defs.Middlewares) > 0 {
			all[service] = lendable{defs.Middlewares, l.labels.isOnEdge(service)}
		}
	}
	return all
}

// join returns the labels of both sets of services, which must be all that the swarm has.
func (l *routeLabels) join(other *routeLabels) *routeLabels {
	all := readRoutes(nil, nil)
	all.isWholeSwarm = true
	for _, part := range []*routeLabels{l, other} {
		for _, service := range slices.Sorted(maps.Keys(part.specs)) {
			all.specs[service] = part.specs[service]
			all.define(service, part.defs[service])
		}
	}
	return all
}

// defineFormer adds the last form of each middleware that no service defines any more. A route whose middleware is
// missing serves nobody, so a middleware that returns, in whichever stack, is compared with that form.
func (l *routeLabels) defineFormer(former []cluster.FormerService) {
	last := map[string]*httproute.Middleware{}
	for _, f := range former {
		defs, _ := labels.Claimed(withoutDisabledRouters(f.Exposure.Labels))
		for name, m := range defs.Middlewares {
			if len(l.middlewares[name]) == 0 && slices.Contains(f.Lost, middlewareKey(name)) {
				last[name] = m
			}
		}
	}
	l.define(formerLender, &labels.Definitions{Middlewares: last})
}
