package losses

import (
	"slices"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/check"
	"shoal.dev/shoal/internal/control/doors"
)

// Routes are compared by address, so their names and the labels' syntax can change.

func hasAddress(routes []*doors.Door, address string) bool {
	return slices.ContainsFunc(routes, func(r *doors.Door) bool { return r.Router.IsOnEdge && r.Address == address })
}

func hasHTTPS(r *doors.Door) bool { return slices.Contains(r.Router.Schemes, "https") }

// reachesTasks reports whether the edge serves a route, and does more than redirect.
func reachesTasks(r *doors.Door) bool { return r.Router.IsOnEdge && len(r.Services) > 0 }

// compareRoutes finds the addresses that the stack no longer serves.
func compareRoutes(before, after *Inventory) (found []Loss) {
	var remaining []*doors.Door
	for _, s := range after.services {
		remaining = append(remaining, s.routes...)
	}

	for _, s := range before.services {
		var lost []string
		for _, old := range s.routes {
			// Another service's wider route would get the requests too, but does not know what to do with them.
			replaces := func(r *doors.Door) bool {
				return r.Router.IsOnEdge && (r.Address == old.Address || (r.Owner == s.name && r.Covers(old)))
			}
			keepsHTTPS := func(r *doors.Door) bool { return hasHTTPS(r) && replaces(r) }
			switch {
			case !old.Router.IsOnEdge:
			case !slices.ContainsFunc(remaining, replaces):
				lost = append(lost, old.Address)
			case hasHTTPS(old) && !slices.ContainsFunc(remaining, keepsHTTPS):
				lost = append(lost, old.Address+" over HTTPS")
			}
		}

		found = appendForNames(found, sortedSet(lost), Loss{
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
func findSharedRoutes(before, after *Inventory) (found []Loss) {
	for _, s := range after.services {
		had := before.doors.RoutesOf(s.name)
		added := slices.DeleteFunc(slices.Clone(s.routes), func(r *doors.Door) bool {
			return !reachesTasks(r) || hasAddress(had, r.Address)
		})
		if len(added) == 0 {
			continue
		}

		for _, left := range after.services {
			if left.isLeftover {
				found = appendForNames(found, listCommonAddresses(added, left), Loss{
					Code:   check.SharedRoute,
					Kind:   shoalapi.AllowRoutes,
					Text:   s.name + " and " + left.name + ", which is not part of this deploy, would share the route ",
					Advice: "if it replaces that one, add --prune",
					Action: shoalapi.ActionPrune,
				})
			}
		}
		for _, n := range after.neighbors() {
			found = appendForNames(found, listCommonAddresses(added, n), Loss{
				Code:   chooseCode(check.SharedRoute, n.isProtected),
				Kind:   shoalapi.AllowRoutes,
				Text:   s.name + " and " + n.name + " would share the route ",
				Advice: "if both are one project, name its stack with -p; otherwise use another host name",
			})
		}
	}
	return found
}

func listCommonAddresses(routes []*doors.Door, other *service) (common []string) {
	for _, r := range other.routes {
		if reachesTasks(r) && hasAddress(routes, r.Address) {
			common = append(common, r.Address)
		}
	}
	return sortedSet(common)
}

func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
