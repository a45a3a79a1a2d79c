package dispatch

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// changesVisitors reports whether an event may give or take a role of a session.
func changesVisitors(e store.Event) bool {
	return e.Kind == cluster.KindSession || e.Kind == cluster.KindAccount
}

// withVisitors returns c with the sessions and tokens that may pass the access of one of its routes. The edges decide
// by this list alone, so they go on without managers, and a revocation reaches them like any other change.
func withVisitors(c *httproute.Config, snap *store.Snapshot) *httproute.Config {
	if c.Console == "" {
		return c
	}

	signIns, maintenances := map[string]bool{}, map[string]bool{}
	for _, r := range c.Routes {
		if r.Access.SignIn {
			signIns[r.Access.Stack] = true
		}
		if r.Access.Maintenance != "" {
			maintenances[r.Access.Maintenance] = true
		}
	}

	next := new(*c)
	next.Visitors = map[string]httproute.Visitor{}
	byScope := map[string]httproute.Visitor{} // most sessions share their roles with others
	for s := range store.List[*cluster.Session](snap) {
		// The edge takes a visitor without a key for a token.
		if s.Code || (!s.Bearer && s.SiteKey == "") {
			continue
		}

		who := roles.PersonOf(snap, s)
		visitor, isKnown := byScope[who.Scope()]
		if !isKnown {
			visitor.Visits = listAllowed(who, roles.Visit, signIns)
			visitor.Operates = listAllowed(who, roles.Operate, maintenances)
			byScope[who.Scope()] = visitor
		}

		if len(visitor.Visits)+len(visitor.Operates) > 0 {
			visitor.Name, visitor.EndsAt, visitor.Key = s.Name, s.EndsAt, s.SiteKey
			next.Visitors[httproute.VisitorID(s.ID)] = visitor
		}
	}
	return next
}

// listAllowed returns those of the stacks to which a person may do the action, sorted.
func listAllowed(who roles.Person, action roles.Action, stacks map[string]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(stacks)), func(stack string) bool { return !who.May(action, stack) })
}
