package destructive

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/lib/strlist"
)

// Routes are compared by address, so their names and the labels' syntax can change.

func hasAddress(routes []exposure.Route, address string) bool {
	return slices.ContainsFunc(routes, func(r exposure.Route) bool { return r.Address == address })
}

// compareRoutes finds the addresses that the stack no longer serves.
func compareRoutes(before, after *inventory) (found []Change) {
	var remaining []exposure.Route
	for _, s := range after.services {
		remaining = append(remaining, s.routes...)
	}

	for _, s := range before.services {
		var lost []string
		for _, old := range s.routes {
			// Another service's wider route would get the requests too, but does not know what to do with them.
			replaces := func(r exposure.Route) bool {
				return r.Address == old.Address || (r.Service == s.name && r.Covers(old))
			}
			keepsHTTPS := func(r exposure.Route) bool { return r.HasHTTPS && replaces(r) }
			switch {
			case !slices.ContainsFunc(remaining, replaces):
				lost = append(lost, old.Address)
			case old.HasHTTPS && !slices.ContainsFunc(remaining, keepsHTTPS):
				lost = append(lost, old.Address+" over HTTPS")
			}
		}

		found = appendForNames(found, strlist.AddSorted(lost), Change{
			Code:   check.LostRoute,
			Kind:   shoalapi.AllowRoutes,
			Text:   s.name + " would no longer serve ",
			Advice: "keep the route in the service's deploy.labels",
		})
	}
	return found
}

// findSharedRoutes finds the new routes that a leftover or a neighbor has too. The edge would split the visitors
// between both, or send all to one.
func findSharedRoutes(before, after *inventory) (found []Change) {
	for _, s := range after.services {
		had := cmp.Or(before.find(s.name), &service{}).routes
		added := slices.DeleteFunc(slices.Clone(s.routes), func(r exposure.Route) bool {
			return !r.Forwards || hasAddress(had, r.Address)
		})
		if len(added) == 0 {
			continue
		}

		for _, left := range after.services {
			if left.isLeftover {
				found = appendForNames(found, listCommonAddresses(added, left), Change{
					Code:   check.SharedRoute,
					Kind:   shoalapi.AllowRoutes,
					Text:   s.name + " and " + left.name + ", which is not part of this deploy, would share the route ",
					Advice: "if it replaces that one, add --prune",
					Action: shoalapi.ActionPrune,
				})
			}
		}
		for _, n := range after.neighbors() {
			found = appendForNames(found, listCommonAddresses(added, n), Change{
				Code:   chooseCode(check.SharedRoute, n.isProtected),
				Kind:   shoalapi.AllowRoutes,
				Text:   s.name + " and " + n.name + " would share the route ",
				Advice: "if both are one project, name its stack with -p; otherwise use another host name",
			})
		}
	}
	return found
}

func listCommonAddresses(routes []exposure.Route, other *service) (common []string) {
	for _, r := range other.routes {
		if r.Forwards && hasAddress(routes, r.Address) {
			common = append(common, r.Address)
		}
	}
	return strlist.AddSorted(common)
}
