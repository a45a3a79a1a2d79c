package routes

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// This file says which routes get the requests that a rule matches. It tries one request for each host and literal path
// that any rule names, and one just beyond each path. Where a header, a method or a pattern decides, every route that
// may match counts.

// beyond is appended to a path, to tell Path from PathPrefix.
const beyond = "~"

// Index finds a table's routes by host name. It is not safe for concurrent use.
type Index struct {
	// TrustsLabels makes a route that responds with 503 count as if it served. That fits a table of [FromSpecs], and a
	// swarm whose labels another proxy reads.
	TrustsLabels bool

	byHost map[string]Table // "" has the routes that may match any host
	rank   map[*Entry]int
	rules  map[string]httproute.Rule
}

// NewIndex returns the index of the routes that services define.
func NewIndex(t Table) *Index {
	x := &Index{byHost: map[string]Table{}, rank: map[*Entry]int{}, rules: map[string]httproute.Rule{}}
	for i, e := range t {
		if e.Route.Rule == "" || e.IsClosed {
			continue
		}

		x.rank[e] = i
		for _, host := range x.ListHosts(e) {
			x.byHost[host] = append(x.byHost[host], e)
		}
	}
	return x
}

// Rule returns a parsed rule. One that is invalid matches nothing.
func (x *Index) Rule(text string) httproute.Rule {
	rule, isKnown := x.rules[text]
	if !isKnown {
		var err error
		rule, err = httproute.ParseRule(text)
		if err != nil {
			rule = httproute.Rule{Covers: func(string, string, bool) bool { return false }}
		}
		x.rules[text] = rule
	}
	return rule
}

// ListHosts returns the host names and wildcards of a route, or only "" if its rule may match others too.
func (x *Index) ListHosts(e *Entry) []string {
	if rule := x.Rule(e.Route.Rule); rule.OnlyHosts {
		return slices.Compact(slices.Sorted(slices.Values(rule.Hosts)))
	}
	return []string{""}
}

// RoutesNaming returns the routes for which [Index.ListHosts] has the host.
func (x *Index) RoutesNaming(host string) Table { return x.byHost[host] }

// listRoutes returns the routes that may match a host, in order of precedence.
func (x *Index) listRoutes(host string) Table {
	all := slices.Concat(x.byHost[host], x.byHost[httproute.WildcardFor(host)], x.byHost[""])
	slices.SortFunc(all, func(a, b *Entry) int { return cmp.Compare(x.rank[a], x.rank[b]) })
	return slices.Compact(all)
}

// Serves reports whether a route lets any request through. A preview's route does not count, since previews have a
// login of their own.
func (x *Index) Serves(e *Entry) bool {
	return e.hasService && e.Route.Preview.Stack == "" && (!e.Route.Blocked || x.TrustsLabels)
}

// Bypass is a route that gets some of the requests for a rule, and so can let them past that rule's checks.
type Bypass struct {
	Route              *Entry
	Scheme, Host, Path string
	// IsOpenPath means that the route has the wanted check, but exempts the path.
	IsOpenPath bool
}

// Address returns the host and the path, as in "shop.example.org/admin".
func (w Bypass) Address() string { return FormatAddress(w.Host, w.Path) }

// FormatAddress joins a host, which may be "" for any, and a path.
func FormatAddress(host, path string) string { return cmp.Or(host, "*") + strings.TrimRight(path, "/") }

const openPathPrefix = "open path "

// Key returns the bypass as [cluster.LockException.Bypass] names it.
func (w Bypass) Key() string {
	if w.IsOpenPath {
		return openPathPrefix + w.Path
	}
	return w.Scheme + " " + w.Route.Route.Rule
}

// IsWithin reports whether the bypass is the one with the key, or an open path below that.
func (w Bypass) IsWithin(key string) bool {
	open, isPath := strings.CutPrefix(key, openPathPrefix)
	return key == w.Key() || (isPath && w.IsOpenPath && httproute.OpenPaths(open).Covers(w.Path))
}

// ListBypasses returns the routes that pass requests for a rule on to a service, although isEnough is false of their
// checks. host is one of the rule's [Index.ListHosts]. Each bypass has the shortest path that shows it.
func (x *Index) ListBypasses(host, rule string, isEnough func([]Check) bool) (bypasses []Bypass) {
	x.visitRequests(host, rule, func(w Bypass, routes Table) {
		for _, e := range x.listRecipients(routes, w, rule) {
			if !x.Serves(e) || !e.Forwards(w.Scheme, w.Host) || isEnough(e.ChecksAt(w.Path)) {
				continue
			}

			found := Bypass{e, w.Scheme, w.Host, strings.TrimSuffix(w.Path, beyond), isEnough(e.Checks)}
			isKnown := func(o Bypass) bool {
				return o.Route == e && o.Scheme == w.Scheme && o.Host == w.Host && strings.HasPrefix(w.Path, o.Path) &&
					(!o.IsOpenPath || found.IsWithin(o.Key()))
			}
			if !slices.ContainsFunc(bypasses, isKnown) {
				bypasses = append(bypasses, found)
			}
		}
	})
	return bypasses
}

// FindRecipient returns the route that a request without further conditions reaches, or nil.
func (x *Index) FindRecipient(scheme, host, path string) *Entry {
	routes := slices.DeleteFunc(x.listRoutes(host), func(e *Entry) bool {
		return !x.Rule(e.Route.Rule).Covers(host, path, false)
	})
	return cmp.Or(x.listRecipients(routes, Bypass{Scheme: scheme, Host: host, Path: path}, "")...)
}

// visitRequests calls visit with each request to try for a rule, and with the routes of its host.
func (x *Index) visitRequests(host, text string, visit func(request Bypass, routes Table)) {
	hosts, rule := []string{host}, x.Rule(text)
	if host == "" || httproute.IsWildcard(host) {
		hosts = append(hosts, slices.DeleteFunc(slices.Sorted(maps.Keys(x.byHost)), func(other string) bool {
			return other == host || (host != "" && httproute.WildcardFor(other) != host)
		})...)
	}

	for _, name := range hosts {
		routes, paths := x.listRoutes(name), append([]string{"/"}, rule.Prefixes...)
		for _, e := range routes {
			paths = append(append(paths, x.Rule(e.Route.Rule).Prefixes...), e.OpenPaths.List()...)
		}

		slices.Sort(paths)
		for _, path := range slices.Compact(paths) {
			for _, tried := range []string{path, path + beyond} {
				if rule.Covers(name, tried, true) {
					visit(Bypass{Scheme: "https", Host: name, Path: tried}, routes)
					visit(Bypass{Scheme: "http", Host: name, Path: tried}, routes)
				}
			}
		}
	}
}

// listRecipients returns the routes that may get a request, as the edge chooses them. The request is known to match
// rule, so no route after one with that very rule gets it.
func (x *Index) listRecipients(routes Table, request Bypass, rule string) (recipients Table) {
	var overOtherScheme *Entry
	for _, e := range routes {
		covers := x.Rule(e.Route.Rule).Covers
		if !covers(request.Host, request.Path, true) {
			continue
		}

		isSure := e.Route.Rule == rule || covers(request.Host, request.Path, false)
		if !slices.Contains(e.Schemes(), request.Scheme) {
			if isSure && overOtherScheme == nil {
				overOtherScheme = e
			}
			continue
		}

		if overOtherScheme != nil && overOtherScheme.Route.Protects(&e.Route) {
			e = overOtherScheme
		}
		recipients = append(recipients, e)
		if isSure {
			break
		}
	}
	return recipients
}

// CoversHost reports whether a rule is sure to match every request for a host.
func (x *Index) CoversHost(host, text string) bool {
	rule := x.Rule(text)
	return !slices.ContainsFunc(append([]string{"/"}, rule.Prefixes...), func(path string) bool {
		return !rule.Covers(host, path, false) || !rule.Covers(host, path+beyond, false)
	})
}

// ListAddresses returns the shortest addresses that a rule may match on a host.
func (x *Index) ListAddresses(host, text string) (addresses []string) {
	rule, last := x.Rule(text), ""
	for _, path := range slices.Sorted(slices.Values(append([]string{"/"}, rule.Prefixes...))) {
		if (last == "" || !strings.HasPrefix(path, last)) && rule.Covers(host, path, true) {
			addresses, last = append(addresses, FormatAddress(host, path)), path
		}
	}
	return addresses
}
