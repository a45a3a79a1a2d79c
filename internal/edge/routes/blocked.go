package routes

import (
	"slices"

	"shoal.dev/shoal/internal/cluster/store"
)

// ListBlocked returns the entries of [Build] for a stack's routes that respond with 503 because of their labels.
func ListBlocked(snap *store.Snapshot, stack string) Table {
	table := newResolver(snap).build(readStack(snap, stack))
	return slices.DeleteFunc(table, func(e *Entry) bool { return !e.Route.Blocked || e.IsClosed })
}
