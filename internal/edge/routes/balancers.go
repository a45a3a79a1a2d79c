package routes

import (
	"fmt"
	"reflect"
	"slices"

	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// findBalancer returns the services behind a router's load balancer: the one that the router names, or else those of
// its own stack. So staging never serves production's tasks because its own are missing. Services outside any stack
// count as one stack.
func (r *resolver) findBalancer(from source, name string) ([]source, error) {
	router, own := from.defs.Routers[name], from.asDefiner()
	if router.Lender == "" && (router.Service == "" || from.defs.Services[router.Service] != nil) {
		return []source{from}, nil // the usual case needs no other service's labels
	}

	all := r.listBalancers(router.Service)
	found := filterSources(all, func(src source) bool {
		if router.Lender != "" {
			return src.service.Spec.Name == router.Lender
		}
		return src.asDefiner().Stack == own.Stack
	})

	switch {
	case len(found) > 0:
	case router.Lender != "":
		return nil, fmt.Errorf("load balancer %q is not defined by service %s: add its labels there",
			router.Service, router.Lender)
	case r.isOldBorrower(from, name):
		found = all
	default: // while blue is being removed, its router must not hide green's with a 503
		found = filterSources(all, func(src source) bool { return r.hasRouter(src.asDefiner().Stack, router) })
	}

	if len(found) == 0 {
		return nil, fmt.Errorf("load balancer %q is not defined in the router's stack: deploy its service, or name "+
			"another stack's as SERVICE/%[1]s", router.Service)
	}
	return found, checkAgreement(found, "load balancer", router.Service,
		func(d *labels.Definitions) any { return d.Services[router.Service] })
}

// listBalancers returns the services of all stacks that define a load balancer.
func (r *resolver) listBalancers(name string) []source {
	return filterSources(r.listDefiners(name), func(src source) bool { return src.defs.Services[name] != nil })
}

// hasRouter reports whether a service of the stack has a router with the same settings.
func (r *resolver) hasRouter(stack string, router *labels.Router) bool {
	hosts := router.Hosts // a router with the same settings has these too
	for _, src := range append(readSources(r.snap, r.snap.ServicesOnHosts(hosts)), r.unstored...) {
		if src.asDefiner().Stack != stack {
			continue
		}
		for _, other := range src.defs.Routers {
			if reflect.DeepEqual(other, router) {
				return true
			}
		}
	}
	return false
}

func filterSources(all []source, keep func(source) bool) []source {
	return slices.DeleteFunc(slices.Clone(all), func(src source) bool { return !keep(src) })
}
