package routes

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// ListBlocked returns the entries of [Build] for a stack's routes that respond with 503 because of their labels.
func ListBlocked(snap *store.Snapshot, stack string) Table {
	own := readSources(snap, func(s *cluster.Service) bool { return s.Spec.Labels[cluster.LabelStack] == stack })
	table := buildFrom(snap, own, func() []source { return readSources(snap, nil) })
	return slices.DeleteFunc(table, func(e *Entry) bool { return !e.Route.Blocked || e.IsClosed })
}
