package exposure

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/reach"
)

// Route is one address that a router names.
type Route struct {
	// Address is HOST[/PATH]. If the rule asks for more, such as a header, it is the rule's text.
	Address, Service string
	HasHTTPS         bool
	// Forwards is false for a route that only redirects.
	Forwards bool

	entry      *routes.Entry
	rule       httproute.Rule
	host, path string // "" unless the address has them
	isLocked   bool   // a lock makes it respond with 503
}

// Covers reports whether the route matches the requests for the address of another.
func (r Route) Covers(other Route) bool {
	return r.Address == other.Address || (other.host != "" && r.rule.Covers(other.host, other.path, false))
}

// ListRoutes returns the addresses that the labels of some services give the edge.
func ListRoutes(specs ...swarm.ServiceSpec) []Route {
	return newViewOfSpecs(nil, specs...).listRoutes()
}

func (v *view) listRoutes() (all []Route) {
	for _, e := range v.table {
		r := Route{
			Address:  e.Route.Rule,
			Service:  e.Service,
			HasHTTPS: e.Route.HTTPS,
			entry:    e,
		}
		r.rule, r.Forwards = v.index.Rule(e.Route.Rule), v.listOpenSchemes(e, v.index.ListHosts(e)[0]) != nil

		first := len(all)
		for _, host := range r.rule.Hosts {
			for _, path := range append([]string{"/"}, r.rule.Prefixes...) {
				address := routes.FormatAddress(host, path)
				isKnown := slices.ContainsFunc(all[first:], func(other Route) bool { return other.Address == address })
				if !isKnown && r.rule.Covers(host, path, false) {
					named := r
					named.Address, named.host, named.path = address, host, path
					all = append(all, named)
				}
			}
		}
		if len(all) == first {
			all = append(all, r)
		}
	}
	return all
}

var reachWords = map[Reach]string{
	Nobody:              "nobody",
	OnlyNodes:           "the nodes",
	PrivateNetwork:      "the private network",
	EverybodyBehindNAT:  "anyone who reaches a node",
	EverybodyByBalancer: "anyone, by the load balancer",
	EverybodyInPublic:   "anyone",
}

// ListEndpoints says who gets in at each address of the edge, sorted by address. That is not always decided by the
// router which names the address. The list ends with the ports that lead around the checks of a route.
func ListEndpoints(snap *store.Snapshot) (all []shoalapi.PublicEndpoint) {
	if snap.Edge() == nil {
		return nil
	}

	v := newView(snap, wholeScope(snap))
	blocking := slices.DeleteFunc(routes.Build(snap), func(e *routes.Entry) bool { return !e.IsClosed })
	var checked []string
	for _, r := range v.listSites(blocking) {
		access := describeAccess(snap, r.entry, r.path)
		if r.isLocked {
			access = []string{"nobody (503, locked)"}
		}
		all = append(all, shoalapi.PublicEndpoint{Address: r.Address, Services: r.entry.Route.Upstream.Services,
			Access: access})
		if access[0] != "anyone" {
			checked = append(checked, r.entry.Route.Upstream.Services...)
		}
	}

	for _, name := range slices.Compact(slices.Sorted(slices.Values(checked))) {
		for _, p := range v.portsOf(name) {
			who := findReach(snap, p.spec.Labels, &p.options)
			if p.published.Protocol == "tcp" && who > OnlyNodes {
				access := []string{cmp.Or(reachWords[who], describeSources(p.options.From))}
				all = append(all, shoalapi.PublicEndpoint{Address: p.address(), Services: []string{name},
					Access: access})
			}
		}
	}
	return all
}

// listSites returns each address and open path with the route that gets its requests. An address that is served only
// over HTTP begins with http://, as in the label shoal.http.
func (v *view) listSites(blocking routes.Table) (sites []Route) {
	named := v.listRoutes()
	for _, r := range named {
		for _, path := range r.entry.OpenPaths.List() {
			if r.host != "" && r.rule.Covers(r.host, path, false) {
				r.Address, r.path = routes.FormatAddress(r.host, path), path
				named = append(named, r)
			}
		}
	}
	slices.SortStableFunc(named, func(a, b Route) int { return cmp.Compare(a.Address, b.Address) })

	type key struct {
		address  string
		entry    *routes.Entry
		isLocked bool
	}
	seen := map[key]bool{}
	for _, r := range named {
		for _, scheme := range []string{"https", "http"} {
			site := r
			if r.host != "" {
				site.entry = v.index.FindRecipient(scheme, r.host, r.path)
			}
			if site.entry == nil || !site.entry.Forwards(scheme, r.host) {
				continue
			}

			site.isLocked = r.host != "" && isLocked(blocking, site, scheme == "http" && site.entry.Route.HTTP)
			row := key{r.Address, site.entry, site.isLocked}
			if seen[row] {
				continue
			}

			seen[row] = true
			if scheme == "http" && r.host != "" && site.entry.Route.HTTP {
				site.Address = "http://" + r.Address
			}
			sites = append(sites, site)
		}
	}
	return sites
}

// isLocked reports whether a route that answers with 503 for a lock takes precedence over a site's own route. A lock
// may have an exception for one scheme.
func isLocked(blocking routes.Table, site Route, isOverHTTP bool) bool {
	return slices.ContainsFunc(blocking, func(e *routes.Entry) bool {
		rule, err := httproute.ParseRule(e.Route.Rule)
		return err == nil && e.Route.HTTP == isOverHTTP && strings.HasPrefix(e.Route.Name, site.entry.Route.Name+"-") &&
			rule.Covers(site.host, site.path, false)
	})
}

func describeSources(from reach.Sources) string { return "from " + strings.Join(from.Entries(), ", ") }

// describeAccess says in words who gets in: "anyone", or each check that a visitor must pass.
func describeAccess(snap *store.Snapshot, e *routes.Entry, path string) (words []string) {
	if e.Route.Blocked {
		return []string{"nobody (503)"}
	}

	if from := snap.Edge().Spec.From; from != reach.Anyone {
		words = append(words, describeSources(from))
	}
	if e.Route.Preview.CookieKey != "" {
		words = append(words, "previews' login")
	}
	for _, c := range e.ChecksAt(path) {
		if c.Kind != routes.OriginCheck {
			words = append(words, c.String())
		}
	}
	if e.Route.Access.Maintenance != "" {
		words = append(words, "maintenance")
	}

	if len(words) == 0 {
		return []string{"anyone"}
	}
	return words
}

// ListLocks describes all locks and unlocked addresses, sorted by address.
func ListLocks(snap *store.Snapshot) (all []shoalapi.Lock) {
	v := newView(snap, wholeScope(snap))
	live := v.listLiveLocks()
	stored := listStoredLocks(snap, v.scope, "")
	for _, lock := range v.collectLocks(stored, live).locks {
		row := shoalapi.Lock{Class: string(lock.Class), Stack: cluster.StackOfLockHolder(lock.holder),
			Service: lock.Owner}
		switch {
		case len(lock.blocked) > 0:
			row.State = shoalapi.LockBlocking
		case lock.isLive:
			row.State = shoalapi.LockLive
		default:
			row.State = shoalapi.LockKept
		}

		for _, w := range v.listBypasses(lock.Lock, live) {
			if hasException(lock.Lock, w) && !slices.Contains(row.Exceptions, w.address) {
				row.Exceptions = append(row.Exceptions, w.address)
			}
		}
		for _, row.Address = range v.listAddresses(lock.Lock) {
			all = append(all, row)
		}
	}

	for record := range store.List[*cluster.Locks](snap) {
		for _, u := range listPending(snap, record) {
			all = append(all, shoalapi.Lock{Address: u.Address, Stack: cluster.StackOfLockHolder(record.ID),
				State: shoalapi.LockUnlocked})
		}
	}

	// Of two locks that read alike, as after an edit of a rule, the live one stays.
	order := func(a, b shoalapi.Lock) int {
		return cmp.Or(cmp.Compare(a.Address, b.Address), cmp.Compare(a.Class, b.Class), cmp.Compare(a.Stack, b.Stack))
	}
	rank := map[shoalapi.LockState]int{shoalapi.LockLive: 1, shoalapi.LockKept: 2}
	slices.SortStableFunc(all, func(a, b shoalapi.Lock) int {
		return cmp.Or(order(a, b), cmp.Compare(rank[a.State], rank[b.State]))
	})
	return slices.CompactFunc(all, func(a, b shoalapi.Lock) bool { return order(a, b) == 0 })
}
