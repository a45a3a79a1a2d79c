package routes

import (
	"fmt"
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkMayBorrow returns an error if a router has found its load balancer in other stacks only because that of its own
// stack is missing. Otherwise staging's visitors would reach production's tasks.
func (r *resolver) checkMayBorrow(from source, name string, lenders []source) error {
	own, router := from.asDefiner(), from.defs.Routers[name]
	if own.Stack == "" || lenders[0].asDefiner().Stack == own.Stack {
		return nil
	}

	isCopy, sharesVisitors := false, true
	for _, lender := range lenders {
		namesake := r.readLabels(own.NameIn(lender.asDefiner().Stack))
		isCopy = isCopy || namesake.HasCopyOf(name, router)
		sharesVisitors = sharesVisitors && (hasRule(namesake, router.Rule) || hasRule(lender.defs, router.Rule))
	}

	switch {
	case isCopy:
		return fmt.Errorf("load balancer %q is missing in stack %s: deploy its service, or rename the router to use "+
			"another stack's", router.Service, own.Stack)
	case !sharesVisitors && r.listDeployedBalancers(own.Stack)[router.Service]:
		return fmt.Errorf("load balancer %q is missing in stack %s: deploy its service, or deploy files without it to "+
			"use another stack's", router.Service, own.Stack)
	}
	return nil
}

// checkNotClosed returns an error if a router is among [cluster.Edge.ClosedRouters]. An older leader, or an automatic
// rollback, may have brought its load balancer back, and left the record as it is.
func (r *resolver) checkNotClosed(from source, name string, lenders []source) error {
	edge, own := r.snap.Edge(), from.asDefiner()
	isClosed := edge != nil && slices.ContainsFunc(edge.ClosedRouters, func(c cluster.ClosedRouter) bool {
		isOwn := func(lender source) bool {
			return c.IsOwn(own.Stack, lender.service.Spec.Name, lender.asDefiner().Stack)
		}
		isRouter := c.Service == own.Service && c.Router == name && c.Balancer == from.defs.Routers[name].Service
		return isRouter && !slices.ContainsFunc(lenders, isOwn)
	})
	if isClosed {
		return fmt.Errorf("load balancer %q was removed, and the router lacks the checks of another stack's: deploy "+
			"it again, or rename the router to use the other stack's", from.defs.Routers[name].Service)
	}
	return nil
}

// readLabels returns what the named service defines, or nil if it does not exist.
func (r *resolver) readLabels(service string) *labels.Definitions {
	s, exists := r.snap.ServiceByName(service)
	if !exists {
		return nil
	}

	defs, _ := labels.Claimed(s.Spec.Labels)
	return defs
}

func hasRule(defs *labels.Definitions, rule string) bool {
	isSame := func(r *labels.Router) bool { return r.Rule == rule }
	return defs != nil && slices.ContainsFunc(slices.Collect(maps.Values(defs.Routers)), isSame)
}

// listDeployedBalancers returns the set of the load balancers that a stack's files define. While a deploy moves one
// into the stack or out of it, only one revision has it, and the other stack's must serve meanwhile.
func (r *resolver) listDeployedBalancers(stack string) map[string]bool {
	if names, isKnown := r.deployedBalancers[stack]; isKnown {
		return names
	}

	record, _ := store.Get[*cluster.Stack](r.snap, stack)
	ids := listCurrentRevisions(record)
	names := readBalancers(r.snap, ids[0])
	if ids[1] != "" && ids[1] != ids[0] {
		live := readBalancers(r.snap, ids[1])
		maps.DeleteFunc(names, func(name string, _ bool) bool { return !live[name] })
	}

	r.deployedBalancers[stack] = names
	return names
}

// listCurrentRevisions returns the IDs of a stack's latest and live revision. Each is "" if there is none, or if the
// record is not a stack's.
func listCurrentRevisions(record cluster.Object) (ids [2]string) {
	if stack, _ := record.(*cluster.Stack); stack != nil {
		ids = [2]string{stack.Latest().ID, stack.LastLive().ID}
	}
	return ids
}

// readBalancers returns the set of the load balancers that a revision defines for the edge.
func readBalancers(snap *store.Snapshot, revisionID string) map[string]bool {
	config, exists := store.Get[*cluster.Config](snap, revisionID)
	if !exists {
		return nil
	}

	names := map[string]bool{}
	revision, _ := cluster.ParseRevision(&config.Spec) // a damaged one defines nothing
	for _, spec := range revision.Services {
		if defs, err := labels.Parse(spec.Labels); err == nil {
			for name := range defs.Services {
				names[name] = true
			}
		}
	}
	return names
}
