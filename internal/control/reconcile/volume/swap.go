package volume

import (
	"cmp"
	"errors"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A stack's restore has a move for each volume. Package stack begins them, and sets the phases up to "swapping". This
// planner keeps the moves in step with those phases, and commits all of them or none.

var errRestoreEnded = errors.New("the restore of its stack has ended")

// checkRestore returns an error for a move whose restore has failed or was superseded.
func (b *planBuilder) checkRestore(m *move) error {
	if m.Stack != "" && !b.stack(m.Stack).ActiveRestore().HasMove(m.ID) {
		return errRestoreEnded
	}

	// Once the write check is over, the new program may run again and have visitors.
	c, isStartCopy := m.volumes[0].FindStartCopy(m.Checkpoint)
	if isStartCopy && (!b.isOfRunningDeploy(m.volumes[0], c) || b.stack(c.Stack).ActiveWriteCheck() == nil) {
		return errRestoreEnded
	}
	if problem := m.volumes[0].CheckpointReport(c.ID).Err; isStartCopy && problem != "" {
		return errors.New(problem)
	}
	return nil
}

// describeSetAside returns the record of the data that a move is about to replace. It is zero for a planned move.
func (b *planBuilder) describeSetAside(m *move, v *cluster.Volume) (data cluster.SetAsideData) {
	switch {
	case m.Source == cluster.SourceHome:
		return data
	case m.Stack != "":
		data.Cause = cluster.SetAsideByRestore
	case m.Source == cluster.SourceCheckpoint:
		data.Cause = cluster.SetAsideByRollback
	case m.Source == cluster.SourceCopy:
		data.Cause = cluster.SetAsideByFailover
	default:
		data.Cause = cluster.SetAsideByVolumeRestore
	}
	data.DataMark = b.snap.DataMarkOf(v)

	_, owner := v.Subject()
	stack := b.stack(cmp.Or(m.Stack, owner))
	if stack == nil {
		return data
	}

	ran, latest := stack.LastServed(), stack.Latest()
	data.Before = latest.Number + 1
	switch data.Cause {
	case cluster.SetAsideByRestore:
		data.Before = latest.Number
	case cluster.SetAsideByRollback: // the last live revision may not be able to read what the failed one wrote
		ran = *latest
	}
	data.Revision, data.RevisionID, data.AwaitsState = ran.Number, ran.ID, ran.ID != ""
	return data
}

// waitsForStack reports whether a move must let tasks run, because its restore is still fetching other things.
func (b *planBuilder) waitsForStack(m *move) bool {
	return m.Stack != "" && !b.stack(m.Stack).IsStoppedForRestore()
}

// commitRestore commits the moves of a stack's restore, if all are ready. The group also writes the stack, so it
// conflicts with anything that ends the restore.
func (b *planBuilder) commitRestore(name string, ready []*move) {
	restore := b.stack(name).ActiveRestore()
	if restore.Phase != cluster.PhaseSwapping || len(ready) < len(restore.Volumes) {
		return
	}

	stack := b.stack(name).Clone().(*cluster.Stack)
	stack.Rollout.Restore.Phase = cluster.PhaseInstalling
	changes := []store.Change{store.PutSpec(stack)}
	for _, m := range ready {
		for _, change := range b.commitChanges(m) {
			// A task that mounts two of the volumes is marked once.
			isSame := func(c store.Change) bool { return c.Kind == change.Kind && c.ID == change.ID }
			if !slices.ContainsFunc(changes, isSame) {
				changes = append(changes, change)
			}
		}
	}
	b.addGroup("the volumes of stack "+name+" are restored", changes...)
}

// noteSwap records what a move of a stack's restore is about to put into the volume.
func (b *planBuilder) noteSwap(v *cluster.Volume) {
	if v.Moving.Stack == "" {
		return
	}

	stack := b.stack(v.Moving.Stack)
	for _, swap := range stack.ActiveRestore().Volumes {
		if swap.ID == v.ID {
			v.HoldsDump = swap.HoldsDump
		}
	}

	if v.Moving.Source == cluster.SourceEmpty { // a person is going to load the data of that revision
		v.NoteRestore(stack.Latest().DataMark, b.env.Now)
	}
	for _, c := range v.Checkpoints {
		if c.ID == v.Moving.Checkpoint {
			v.NoteRestore(c.DataMark, b.env.Now)
		}
	}
}

// stack returns the record of a stack, or nil if the stack was removed.
func (b *planBuilder) stack(name string) *cluster.Stack {
	if stack, _ := store.Get[*cluster.Stack](b.snap, name); !isRemoved(stack) {
		return stack
	}
	return nil
}

// isRemoved reports whether a stack's record is gone, or has stayed only for its restrictions.
func isRemoved(stack *cluster.Stack) bool {
	return stack == nil || (stack.OutlastsRevisions() && len(stack.Outcomes) == 0 && !stack.IsProtected)
}
