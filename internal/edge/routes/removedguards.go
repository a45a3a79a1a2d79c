package routes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxNamedAddresses bounds the hosts times the paths of a rule to which a closed route yields.
const maxNamedAddresses = 64

// listClosed returns the entries for each route of [cluster.Edge.RemovedGuards] that would fall to a route of t. Each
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
				closed = append(closed, t.narrowClosed(newClosedEntry(snap, g, route))...)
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

	// The message says "may", since a middleware that was removed first counts as a check, whatever it did.
	rule, _ := httproute.ParseRule(route.Rule) // it has served
	return &Entry{
		Route: httproute.Route{
			Name:    route.WiderService + "/closed-" + route.Router,
			Rule:    route.Rule,
			HTTP:    true,
			HTTPS:   true,
			Blocked: true,
		},
		Router: labels.Router{
			Rule:     route.Rule,
			Priority: route.Priority,
			Hosts:    rule.Hosts,
			Paths:    rule.Paths,
		},
		Service: route.WiderService,
		Problem: "responds with 503: " + guard + " may have guarded it, and was removed: deploy that again, or " +
			"give " + route.WiderService + " a route for the path",

		NeedsNoCertificate: true,
		IsClosed:           true,
	}
}

// WrittenRule returns the rule for messages. The one that a closed route serves by may quote other stacks' rules.
func (e *Entry) WrittenRule() string {
	if e.IsClosed {
		return e.Router.Rule
	}
	return e.Route.Rule
}

// parsedEntry is an entry with its rule.
type parsedEntry struct {
	*Entry
	rule httproute.Rule
}

// narrowClosed returns a closed entry without the addresses that routes of t name themselves, or one for each scheme if
// those differ. A lower priority would not do: a wider route may outrank such a route, or apply only to some methods.
func (t Table) narrowClosed(closed *Entry) Table {
	var live []parsedEntry
	for _, e := range t {
		if rule, err := httproute.ParseRule(e.Route.Rule); err == nil && e.Router.Priority <= closed.Router.Priority {
			live = append(live, parsedEntry{e, rule})
		}
	}
	slices.SortStableFunc(live, func(a, b parsedEntry) int { return cmp.Compare(b.Router.Priority, a.Router.Priority) })

	// A request that is only sent to HTTPS meets the closed entry there.
	redirects := func(m httproute.Middleware) bool { return m.RedirectScheme != nil }
	plainRule := excludeNamed(closed.Route.Rule, live, func(r *httproute.Route) bool {
		return r.HTTP && (r.HTTPS || !slices.ContainsFunc(r.Middlewares, redirects))
	})
	secureRule := excludeNamed(closed.Route.Rule, live, func(r *httproute.Route) bool { return r.HTTPS })

	if plainRule != closed.Route.Rule || secureRule != closed.Route.Rule {
		closed.Problem += "; routes that name a part of it still serve that part"
	}

	closed.Route.Rule = secureRule
	if plainRule == secureRule {
		return Table{closed}
	}

	plain := *closed
	plain.Route.Name += "-http"
	plain.Route.Rule, plain.Route.HTTPS, closed.Route.HTTP = plainRule, false, false
	return Table{closed, &plain}
}

// excludeNamed returns a closed rule without the addresses that a live route names, unless another route would get
// their requests. live is in order of precedence, and hasScheme selects the routes that serve the scheme in question.
func excludeNamed(closedRule string, live []parsedEntry, hasScheme func(*httproute.Route) bool) string {
	closed, err := httproute.ParseRule(closedRule)
	if err != nil {
		return closedRule
	}

	exceptions := ""
	for _, e := range live {
		var named []string
		for _, address := range listNamedAddresses(e.rule) {
			matcher := choosePathMatcher(closed, address)
			if matcher == "" {
				continue
			}

			first := slices.IndexFunc(live, func(other parsedEntry) bool {
				return hasScheme(&other.Route) && other.rule.Match(&address)
			})
			if first < 0 || live[first].Entry == e.Entry {
				named = append(named, fmt.Sprintf("Host(%#q) && %s(%#q)", address.Host, matcher, address.Path))
			}
		}
		if len(named) > 0 {
			exceptions += fmt.Sprintf(" && !((%s) && (%s))", strings.Join(named, " || "), e.Route.Rule)
		}
	}

	narrowed := "(" + closedRule + ")" + exceptions
	if _, err := httproute.ParseRule(narrowed); err != nil || exceptions == "" { // it may have become too long
		return closedRule
	}
	return narrowed
}

// listNamedAddresses returns a request for each host and path that a rule names and matches.
func listNamedAddresses(rule httproute.Rule) (named []httproute.Request) {
	if len(rule.Hosts)*(len(rule.Paths)+1) > maxNamedAddresses {
		return nil
	}

	for _, host := range rule.Hosts {
		for _, path := range append([]string{"/"}, rule.Paths...) {
			request := httproute.Request{Host: host, Path: path, Method: "GET"}
			if strings.HasPrefix(path, "/") && rule.Match(&request) {
				named = append(named, request)
			}
		}
	}
	return named
}

// choosePathMatcher returns the matcher for as much of an address as a closed rule covers, or "". A site that names its
// root thus does not open /admin, although the closed rule has Path(`/`) too.
func choosePathMatcher(closed httproute.Rule, address httproute.Request) string {
	below := address
	below.Path = strings.TrimRight(address.Path, "/") + "/-"

	switch {
	case closed.Match(&below):
		return "PathPrefix"
	case closed.Match(&address):
		return "Path"
	}
	return ""
}
