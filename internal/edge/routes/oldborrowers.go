package routes

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// In 0.7.0, a router could get another stack's load balancer by its bare name. The end of the upgrade stores those
// routers in [cluster.Edge.Borrowers], and they keep that right.

// ListOldBorrowers returns the routers to which 0.7.0 lends another stack's load balancer.
func ListOldBorrowers(snap *store.Snapshot) (borrowers []cluster.Borrower) {
	r := newResolver(snap)
	for _, src := range readSources(snap, store.List[*cluster.Service](snap)) {
		for _, name := range slices.Sorted(maps.Keys(src.defs.Routers)) {
			if r.borrowsInOldRelease(src, name) {
				borrowers = append(borrowers, src.asBorrower(name))
			}
		}
	}
	return borrowers
}

func (s source) asBorrower(router string) cluster.Borrower {
	return cluster.Borrower{Service: s.service.Spec.Name, Router: router, Balancer: s.defs.Routers[router].Service}
}

func (r *resolver) isOldBorrower(from source, name string) bool {
	if sw := r.snap.Swarm(); sw != nil && !sw.UpgradeIsFinished() {
		return r.borrowsInOldRelease(from, name)
	}

	edge := r.snap.Edge()
	return edge != nil && slices.Contains(edge.Borrowers, from.asBorrower(name))
}

// borrowsInOldRelease reports whether only other stacks define a router's load balancer, and 0.7.0 serves the router.
// That release responds with 503 if the stack has lost its own, or is a copy of the lender's.
func (r *resolver) borrowsInOldRelease(from source, name string) bool {
	own, router := from.asDefiner(), from.defs.Routers[name]
	lenders := r.listBalancers(router.Service)
	isOwnOrOriginal := func(lender source) bool {
		stack := lender.asDefiner().Stack
		namesake, exists := r.snap.ServiceByName(own.NameIn(stack))
		if stack == own.Stack || own.Stack == "" || !exists {
			return stack == own.Stack
		}

		defs, _ := labels.Claimed(namesake.Spec.Labels)
		return defs.HasCopyOf(name, router)
	}
	if router.Lender != "" || len(lenders) == 0 || slices.ContainsFunc(lenders, isOwnOrOriginal) {
		return false
	}

	edge, exists := store.Get[*cluster.Edge](r.snap, cluster.SingletonID)
	isClosed := exists && slices.ContainsFunc(edge.ClosedRouters, func(c cluster.ClosedRouter) bool {
		isBack := slices.ContainsFunc(lenders, func(lender source) bool {
			return lender.service.Spec.Name == c.Definer
		})
		return !isBack && from.asBorrower(name) == cluster.Borrower{Service: c.Service, Router: c.Router,
			Balancer: c.Balancer}
	})

	stack, exists := store.Get[*cluster.Stack](r.snap, own.Stack)
	isLost := exists && r.definesBalancer(stack.Latest().ID, router.Service) &&
		(stack.LastLive().ID == "" || r.definesBalancer(stack.LastLive().ID, router.Service))
	return !isClosed && !isLost
}

// definesBalancer reports whether a revision defines a load balancer for the edge.
func (r *resolver) definesBalancer(revisionID, name string) bool {
	config, exists := store.Get[*cluster.Config](r.snap, revisionID)
	if !exists {
		return false
	}

	revision, _ := cluster.ParseRevision(&config.Spec) // a damaged one defines nothing
	for _, spec := range revision.Services {
		if defs, err := labels.Parse(spec.Labels); err == nil && defs.Services[name] != nil {
			return true
		}
	}
	return false
}
