package routes

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// ListBlocked returns the entries of [Build] for a stack's routes that respond with 503, because of their labels or of
// a lock.
func ListBlocked(snap *store.Snapshot, stack string) Table {
	own := readStack(snap, stack)
	table := newResolver(snap).build(own)

	// Another stack may have the check that a lock asks for.
	if slices.ContainsFunc(table, func(e *Entry) bool { return e.IsClosed }) {
		table = slices.DeleteFunc(Build(snap), func(e *Entry) bool {
			s, exists := snap.ServiceByName(e.Service)
			return !exists || s.Spec.Labels[cluster.LabelStack] != stack
		})
	}
	return slices.DeleteFunc(table, func(e *Entry) bool { return !e.Route.Blocked })
}
