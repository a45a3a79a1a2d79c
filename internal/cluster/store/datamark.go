package store

import (
	"shoal.dev/shoal/internal/cluster"
)

// DataMarkOf returns the last migration that a volume's present data has seen. The mark is zero if none is recorded.
func (s *Snapshot) DataMarkOf(v *cluster.Volume) cluster.DataMark {
	_, name := v.Subject()
	stack, ok := Get[*cluster.Stack](s, name)
	if !ok {
		return cluster.DataMark{}
	}

	if mark, isRestored := stack.RestoredMark(v); isRestored {
		return mark
	}
	return stack.LastMigration()
}
