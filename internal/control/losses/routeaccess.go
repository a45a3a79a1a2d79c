package losses

import (
	"cmp"
	"reflect"
	"slices"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// middlewares holds definitions by name.
type middlewares map[string]*httproute.Middleware

// expand returns the names together with the members of their chains, each once.
func (known middlewares) expand(names []string) []string {
	all := slices.Clone(names)
	for i := 0; i < len(all); i++ {
		m := known[all[i]]
		if m == nil || m.Chain == nil {
			continue
		}

		for _, member := range m.Chain.Middlewares {
			if !slices.Contains(all, member) {
				all = append(all, member)
			}
		}
	}
	return all
}

func (known middlewares) listChecks(names ...string) (checks []accessCheck) {
	for _, name := range known.expand(names) {
		if m := known[name]; m == nil || m.BasicAuth != nil || m.ForwardAuth != nil || m.IPAllowList != nil {
			checks = append(checks, accessCheck{name, m})
		}
	}
	return checks
}

func (known middlewares) redirectsScheme(names []string) bool {
	return slices.ContainsFunc(known.expand(names), func(name string) bool {
		return known[name] != nil && known[name].RedirectScheme != nil
	})
}

// accessCheck is a middleware that may keep visitors out. Its definition is nil if that is outside the stack.
type accessCheck struct {
	name       string
	definition *httproute.Middleware
}

// isKeptBy reports whether next admits nobody whom c keeps out.
func (c accessCheck) isKeptBy(next accessCheck) bool {
	old, m := c.definition, next.definition
	switch {
	case old == nil || m == nil:
		return c.name == next.name
	case old.IPAllowList != nil && m.IPAllowList != nil:
		return coversSubnets(old.IPAllowList.SourceRange, m.IPAllowList.SourceRange) &&
			reflect.DeepEqual(old.IPAllowList.IPStrategy, m.IPAllowList.IPStrategy)
	case old.BasicAuth != nil && m.BasicAuth != nil:
		isNew := func(login string) bool { return !slices.Contains(old.BasicAuth.Users, login) }
		return !slices.ContainsFunc(m.BasicAuth.Users, isNew)
	case old.ForwardAuth != nil && m.ForwardAuth != nil:
		return old.ForwardAuth.Address == m.ForwardAuth.Address
	}
	return false
}

func (c accessCheck) String() string {
	switch {
	case c.definition == nil:
		return "middleware " + c.name
	case c.definition.IPAllowList != nil:
		return "IP allowlist " + c.name
	}
	return "login " + c.name
}

// findOpenedRoutes returns the addresses that admit more visitors after a change, by the check that they lose.
func findOpenedRoutes(before, after *Inventory) map[string][]string {
	opened := map[string][]string{}
	compare := func(where string, had, has []accessCheck) {
		for _, check := range had {
			if !slices.ContainsFunc(has, check.isKeptBy) {
				opened[check.String()] = append(opened[check.String()], where)
			}
		}
	}

	for _, old := range before.services {
		for name, has := range cmp.Or(after.find(old.name), &service{}).sharedChecks {
			compare("the routes that use "+name, old.sharedChecks[name], has)
		}
	}

	reachesTasks := func(r *route) bool { return !r.onlyRedirects }
	had, has := before.listRoutes(reachesTasks), after.listRoutes(reachesTasks)
	if !slices.ContainsFunc(had, func(r *route) bool { return len(r.checks) > 0 }) {
		return opened
	}

	// The old addresses count too: without its own router, /admin falls to the open router of its host.
	for _, asked := range slices.Concat(had, has) {
		for _, scheme := range asked.schemes {
			if now := findServing(has, asked, scheme); now != nil {
				compare(asked.address, findEarlierChecks(had, has, asked, scheme), now.checks)
			}
		}
	}
	return opened
}

// findServing returns the route that gets the requests for an address, or nil.
func findServing(routes []*route, asked *route, scheme string) (best *route) {
	for _, r := range routes {
		if !r.hasScheme(scheme) || !r.covers(asked) {
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(r.priority, best.priority), len(r.checks)-len(best.checks)) > 0 {
			best = r
		}
	}
	return best
}

// findEarlierChecks returns the checks that the visitors of an address had to pass before the change.
func findEarlierChecks(had, has []*route, asked *route, scheme string) (checks []accessCheck) {
	for _, s := range []string{scheme, "https", "http"} {
		if old := findServing(had, asked, s); old != nil {
			return old.checks
		}
	}

	// A new address is held to those that it replaces, or else to what all routes of its service have in common.
	own := slices.DeleteFunc(slices.Clone(had), func(r *route) bool { return r.service != asked.service })
	replaced := slices.DeleteFunc(slices.Clone(own), func(r *route) bool { return slices.ContainsFunc(has, r.hasSameAddress) })
	if len(replaced) > 0 {
		own = replaced
	}

	for i, r := range own {
		if i == 0 {
			checks = slices.Clone(r.checks)
		}
		checks = slices.DeleteFunc(checks, func(c accessCheck) bool { return !slices.ContainsFunc(r.checks, c.isKeptBy) })
	}
	return checks
}
