package store

import (
	"iter"

	"shoal.dev/shoal/internal/cluster"
)

// RestorableCheckpoints returns the checkpoints to which a stack can go back, once for each volume that has them.
func (s *Snapshot) RestorableCheckpoints(stack string) iter.Seq2[*cluster.Volume, cluster.Checkpoint] {
	return func(yield func(*cluster.Volume, cluster.Checkpoint) bool) {
		for v := range List[*cluster.Volume](s) {
			for _, c := range v.Checkpoints {
				if c.Stack != stack {
					continue
				}

				hasCopy := c.IsTaken && c.Node == v.Home && v.CheckpointReport(c.ID).IsComplete()
				_, hasRevision := Get[*cluster.Config](s, c.RevisionID)
				if hasCopy && hasRevision && !yield(v, c) {
					return
				}
			}
		}
	}
}
