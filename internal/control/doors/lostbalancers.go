package doors

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
)

// ListOrphanedRouters returns the routers that have used a load balancer of old, and get another stack's now that the
// service is removed or changed, although they lack that stack's checks. specs and file are as for [KeepClosed].
//
// A deploy's plan covers the routers and load balancers of its own stack, so with isDeploy only third stacks count.
func ListOrphanedRouters(
	old *swarm.ServiceSpec,
	specs map[string]swarm.ServiceSpec,
	file map[string]*httproute.Middleware,
	isDeploy bool,
) (closed []cluster.ClosedRouter) {
	had := readRoutes(nil, map[string]swarm.ServiceSpec{old.Name: *old}).balancers
	has := readRoutes(nil, map[string]swarm.ServiceSpec{old.Name: specs[old.Name]}).balancers
	lost := filter(slices.Collect(maps.Keys(had)), func(name string) bool {
		return len(has[name]) == 0 && mayUseBalancer(specs, name)
	})
	if len(lost) == 0 {
		return nil
	}

	now := readSwarm(specs, file)
	then := now.join(readRoutes(nil, nil))
	then.read(old.Name, *old)
	isPlanned := func(service string) bool {
		return isDeploy && now.asDefiner(service).Stack == old.Labels[cluster.LabelStack]
	}

	for _, service := range slices.Sorted(maps.Keys(specs)) {
		for _, name := range slices.Sorted(maps.Keys(now.defs[service].Routers)) {
			balancer, was := now.defs[service].Routers[name].Service, then.defs[service].Routers[name]
			if !slices.Contains(lost, balancer) || was == nil || was.Service != balancer {
				continue
			}

			// Services that agree on a load balancer have shared the router's requests all along.
			definers := then.findDefiners(then.balancers[balancer], service)
			hasServed := func(lender string) bool {
				own, other := then.defs[old.Name].Services[balancer], then.defs[lender].Services[balancer]
				return lender != old.Name && reflect.DeepEqual(own, other)
			}
			if !slices.Contains(definers, old.Name) || slices.ContainsFunc(definers, hasServed) {
				continue
			}

			c := cluster.ClosedRouter{
				Service:  service,
				Router:   name,
				Balancer: balancer,
				Definer:  old.Name,
			}
			lenders, isBack := now.findLenders(c)
			if isBack || isPlanned(service) || slices.ContainsFunc(lenders, isPlanned) {
				continue
			}
			if now.compareWithLenders(c, lenders) == lacksChecks {
				closed = append(closed, c)
			}
		}
	}
	return closed
}

// KeepRoutersClosed returns those of the routers that must stay closed. A lender without checks opens none, since its
// stack may be in the middle of a removal or a deploy.
func KeepRoutersClosed(
	closed []cluster.ClosedRouter,
	specs map[string]swarm.ServiceSpec,
	file map[string]*httproute.Middleware,
) []cluster.ClosedRouter {
	if len(closed) == 0 {
		return nil
	}

	now := readSwarm(specs, file)
	return filter(closed, func(c cluster.ClosedRouter) bool {
		defs := now.defs[c.Service]
		if defs == nil || defs.Routers[c.Router] == nil || defs.Routers[c.Router].Service != c.Balancer {
			return false
		}

		lenders, isBack := now.findLenders(c)
		return !isBack && now.compareWithLenders(c, lenders) != keepsChecks
	})
}

// mayUseBalancer reports whether a label may name the load balancer. That is much faster than to parse all labels.
func mayUseBalancer(specs map[string]swarm.ServiceSpec, name string) bool {
	for _, spec := range specs {
		for key, value := range spec.Labels {
			if strings.Contains(value, name) && strings.HasSuffix(strings.ToLower(key), ".service") {
				return true
			}
		}
	}
	return false
}

func readSwarm(specs map[string]swarm.ServiceSpec, file map[string]*httproute.Middleware) *routeLabels {
	all := readRoutes(nil, specs)
	all.file = file
	return all
}

// findLenders returns the services whose load balancer a router would get, and reports whether that is its own again.
func (l *routeLabels) findLenders(c cluster.ClosedRouter) (lenders []string, isBack bool) {
	lenders = l.findDefiners(l.balancers[c.Balancer], c.Service)
	return lenders, slices.ContainsFunc(lenders, func(lender string) bool {
		return c.IsOwn(l.asDefiner(c.Service).Stack, lender, l.asDefiner(lender).Stack)
	})
}

// borrowing is how a router compares with the routes that its lenders have in their own stacks.
type borrowing int

const (
	needsNoChecks borrowing = iota
	keepsChecks
	lacksChecks
)

func (l *routeLabels) compareWithLenders(c cluster.ClosedRouter, lenders []string) borrowing {
	// Other borrowers show nothing about who may reach a lender: they may be closed too.
	neighbors := filter(slices.Sorted(maps.Keys(l.specs)), func(service string) bool {
		stack := l.asDefiner(service).Stack
		return slices.ContainsFunc(lenders, func(lender string) bool {
			return lender == service || (stack != "" && stack == l.asDefiner(lender).Stack)
		})
	})

	guardsLender := func(d *Door) bool {
		isLender := func(service string) bool { return slices.Contains(lenders, service) }
		return !d.isPort() && hasChecks(d) && slices.ContainsFunc(d.Services, isLender)
	}
	opensLender := func(o Opening) bool {
		return guardsLender(o.Closed) && !o.Door.isPort() && o.Door.Owner == c.Service && o.Door.Router.Name == c.Router
	}

	// The edge lends nothing to a copy of a lender's stack, but only until that lender goes, and others may stay.
	l = new(*l)
	l.lendsToCopies = true

	switch without := l.list(neighbors); {
	case !slices.ContainsFunc(without.All, guardsLender):
		return needsNoChecks
	case slices.ContainsFunc(FindOpenings(without, l.list(append(neighbors, c.Service))), opensLender):
		return lacksChecks
	}
	return keepsChecks
}
