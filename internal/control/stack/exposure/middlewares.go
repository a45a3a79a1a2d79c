package exposure

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/edge/routes"
)

// This file compares middlewares by name. Any service may use one, so the routes of the spec that defines it do not
// show what it protects.

// listWiderMiddlewares returns, in order, the middlewares of current whose checks an earlier spec does not keep.
func listWiderMiddlewares(current, earlier *swarm.ServiceSpec) (names []string) {
	turnedOn := turnRoutesOn(current)
	now := routes.ListMiddlewareChecks(turnedOn)
	if len(now) == 0 {
		return nil
	}

	then, own := routes.ListMiddlewareChecks(turnRoutesOn(earlier)), routes.FromSpecs(nil, turnedOn)
	for _, name := range slices.Sorted(maps.Keys(now)) {
		// A middleware that has come with the spec's own route stays or goes with that route.
		had, wasDefined := then[name]
		isLost := func(c routes.Check) bool {
			isUsed := slices.ContainsFunc(own, func(e *routes.Entry) bool { return c.IsKeptBy(e.Checks) })
			return !c.IsKeptBy(had) && (wasDefined || !isUsed)
		}
		if slices.ContainsFunc(now[name], isLost) {
			names = append(names, name)
		}
	}
	return names
}

// turnRoutesOn returns a spec without the labels that turn its routes on or off. A route that is only turned off still
// has its login.
func turnRoutesOn(spec *swarm.ServiceSpec) swarm.ServiceSpec {
	turnedOn := *spec
	turnedOn.Labels = maps.Clone(spec.Labels)
	cluster.Exposure{}.ApplyTo(&turnedOn, cluster.PartRouteSwitches)
	return turnedOn
}

// keepMiddlewares gives back those middlewares of current that it would widen, and returns their names as restrictions.
func keepMiddlewares(back, current *swarm.ServiceSpec) (kept []string) {
	wider := listWiderMiddlewares(current, back)
	if len(wider) == 0 {
		return nil
	}

	next, goesBack := map[string]string{}, map[string]bool{}
	for key, value := range back.Labels {
		if name := labels.MiddlewareOf(key); !slices.Contains(wider, name) {
			next[key], goesBack[name] = value, true
		}
	}

	// Those that back lacks stay too, since they may be members of a chain that stays.
	for key, value := range current.Labels {
		if name := labels.MiddlewareOf(key); name != "" && !goesBack[name] {
			next[key] = value
		}
	}
	back.Labels = next

	for _, name := range wider {
		kept = append(kept, "middleware "+name)
	}
	return kept
}

// keepMovedMiddlewares is [keepMiddlewares] for the middlewares of back that its service's current spec, own, has
// handed over to another service.
func keepMovedMiddlewares(back *swarm.ServiceSpec, own, other swarm.ServiceSpec) (kept []string) {
	isMoved := map[string]bool{}
	for key := range back.Labels {
		isMoved[labels.MiddlewareOf(key)] = true
	}
	for key := range own.Labels {
		delete(isMoved, labels.MiddlewareOf(key))
	}

	other.Labels = maps.Clone(other.Labels)
	maps.DeleteFunc(other.Labels, func(key, _ string) bool {
		name := labels.MiddlewareOf(key)
		return name != "" && !isMoved[name]
	})
	return keepMiddlewares(back, &other)
}
