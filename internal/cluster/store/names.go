package store

import (
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// ListByName returns the records with the name. It reports false for a kind whose names have no index.
func ListByName[T cluster.Object](s *Snapshot, name string) (iter.Seq[T], bool) {
	var zero T
	if !slices.ContainsFunc(schema.tableFor(zero.Kind()).indexes, func(i index) bool { return i.name == byName }) {
		return nil, false
	}
	return listByIndex[T](s, byName, name), true
}
