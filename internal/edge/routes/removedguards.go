package routes

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// listClosed returns an entry for each route of [cluster.Edge.RemovedGuards] that would fall to a route of t. Each
// belongs to the service with that wider route.
func (t Table) listClosed(snap *store.Snapshot) (closed Table) {
	if snap.Edge() == nil {
		return nil
	}

	for _, g := range snap.Edge().RemovedGuards {
		for _, route := range g.Routes {
			// An older leader, or an automatic rollback, changes services and leaves the record as it is.
			hasWiderRoute := slices.ContainsFunc(t, func(e *Entry) bool {
				return e.Service == route.WiderService || slices.Contains(e.Route.Upstream.Services, route.WiderService)
			})
			isBack := slices.ContainsFunc(t, func(e *Entry) bool {
				return e.Route.Name == g.Service.Name+"/"+route.Router && e.Route.Rule == route.Rule
			})
			if hasWiderRoute && !isBack {
				closed = append(closed, newClosedEntry(snap, g, route))
			}
		}
	}
	return closed
}

func newClosedEntry(snap *store.Snapshot, g cluster.RemovedGuard, route cluster.ClosedRoute) *Entry {
	guard := "another stack's service" // whose name the wider route's operators may not know
	wider, exists := snap.ServiceByName(route.WiderService)
	if exists && wider.Spec.Labels[cluster.LabelStack] == g.Stack {
		guard = "service " + g.Service.Name
	}

	rule, _ := httproute.ParseRule(route.Rule) // it has served
	return &Entry{
		Route: httproute.Route{
			Name:    route.WiderService + "/closed-" + route.Router,
			Rule:    route.Rule,
			HTTP:    true,
			HTTPS:   true,
			Blocked: true,
		},
		Router:  labels.Router{Priority: route.Priority, Hosts: rule.Hosts, Paths: rule.Paths},
		Service: route.WiderService,
		Problem: "responds with 503: " + guard + " guarded it, and was removed: deploy that again, or give " +
			route.WiderService + " a route for the path",

		NeedsNoCertificate: true,
		IsClosed:           true,
	}
}
