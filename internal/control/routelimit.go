package control

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
)

// maxStackRouteBytes limits what an operator's stack takes of the memory of every edge.
const maxStackRouteBytes = 4 << 20

// checkRouteLimit refuses an operator's change that adds labels to a stack with too many routes. snap includes it.
func checkRouteLimit(snap *store.Snapshot, e store.Event) error {
	s, ok := e.New.(*cluster.Service)
	if !ok || !s.WantsEdge() {
		return nil
	}
	if old, ok := e.Old.(*cluster.Service); ok && old.WantsEdge() && measureLabels(s) <= measureLabels(old) {
		return nil
	}

	_, stack := s.Subject()
	if size := routes.MeasureStack(snap, stack); size > maxStackRouteBytes {
		return refusal("the routes of stack %s would have %d KiB, and an operator can give it %d: "+
			"use fewer routers or shorter labels, or ask an admin", stack, size>>10, maxStackRouteBytes>>10)
	}
	return nil
}

func measureLabels(s *cluster.Service) (bytes int) {
	for key, value := range s.Spec.Labels {
		bytes += len(key) + len(value)
	}
	return bytes
}
