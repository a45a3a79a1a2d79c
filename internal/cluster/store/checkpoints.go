package store

import (
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// RestorableCheckpoints returns the checkpoints to which a stack can go back, once for each volume that has them.
// A volume whose checkpoint is on a former primary node has to move back there.
func (s *Snapshot) RestorableCheckpoints(stack string) iter.Seq2[*cluster.Volume, cluster.Checkpoint] {
	return s.completeCheckpoints(stack, true)
}

// FormerCheckpoints is like [Snapshot.RestorableCheckpoints] for those from before the stack was removed. They have
// lost their revisions, so their numbers mean nothing any more.
func (s *Snapshot) FormerCheckpoints(stack string) iter.Seq2[*cluster.Volume, cluster.Checkpoint] {
	return s.completeCheckpoints(stack, false)
}

func (s *Snapshot) completeCheckpoints(stack string, withRevision bool) iter.Seq2[*cluster.Volume, cluster.Checkpoint] {
	return func(yield func(*cluster.Volume, cluster.Checkpoint) bool) {
		for v := range List[*cluster.Volume](s) {
			for _, c := range v.Checkpoints {
				if c.Stack != stack || c.BeforeStartOf != "" {
					continue
				}

				hasCopy := c.IsTaken && v.CheckpointReport(c.ID).IsComplete()
				_, hasRevision := Get[*cluster.Config](s, c.RevisionID)
				if hasCopy && hasRevision == withRevision && !yield(v, c) {
					return
				}
			}
		}
	}
}

// DeletedCheckpoints returns the checkpoints of a stack that are gone before their time, once for each volume that has
// lost them. Each is returned until it would have expired.
func (s *Snapshot) DeletedCheckpoints(stack string) iter.Seq2[*cluster.Volume, cluster.DeletedCheckpoint] {
	return func(yield func(*cluster.Volume, cluster.DeletedCheckpoint) bool) {
		for v := range List[*cluster.Volume](s) {
			// One that its node lacks stays in the record, because it may be on a disk that returns.
			deleted := slices.Clone(v.DeletedCheckpoints)
			for _, c := range v.Checkpoints {
				if cause := v.CheckpointReport(c.ID).Err; c.IsTaken && cause != "" {
					deleted = append(deleted, c.AsDeleted(cause))
				}
			}

			for _, c := range deleted {
				if c.Stack == stack && !yield(v, c) {
					return
				}
			}
		}
	}
}
