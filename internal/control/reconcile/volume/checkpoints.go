package volume

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// keptRevisions is the number of latest revisions whose checkpoints stay at any age.
const keptRevisions = 2

// pruneCheckpoints takes the checkpoints that are no longer needed out of a record, upon which their node deletes them.
func (b *planBuilder) pruneCheckpoints(v *cluster.Volume) {
	if len(v.Checkpoints) == 0 {
		return
	}

	retained := b.chooseCheckpoints(v)
	isUnneeded := func(c cluster.Checkpoint) bool {
		isInUse := v.Moving != nil && v.Moving.Checkpoint == c.ID
		return !retained[c.ID] && !isInUse && !b.isOfRunningDeploy(v, c)
	}
	if slices.ContainsFunc(v.Checkpoints, isUnneeded) {
		b.addGroup("volume "+v.Name+": a checkpoint is no longer needed", b.edit(v.ID, func(v *cluster.Volume) {
			v.Checkpoints = slices.DeleteFunc(v.Checkpoints, isUnneeded)
		}))
	}
}

// isOfRunningDeploy reports whether a rollout waits for the checkpoint, or has taken it and goes on.
func (b *planBuilder) isOfRunningDeploy(v *cluster.Volume, c cluster.Checkpoint) bool {
	stack := b.stack(c.Stack)
	if stack == nil || !stack.IsRollingOut() || c.Node != v.Home {
		return false
	}

	stage := stack.Rollout.Checkpoint
	return stage != nil && stage.ID == c.ID && (c.IsTaken || !stage.IsDone)
}

// chooseCheckpoints returns the IDs of the checkpoints that a user may want to go back to.
func (b *planBuilder) chooseCheckpoints(v *cluster.Volume) map[string]bool {
	isEnabled := v.Settings.Checkpoint > 0
	if !isEnabled && cluster.DeletesCheckpoints(v.Declared[cluster.LabelCheckpoint]) {
		return nil
	}

	// A label that is merely absent may have gone with a rollback, so the checkpoints last for their time.
	isRecent := func(c cluster.Checkpoint) bool { return !b.hasPassed(c.AskedAt.Add(c.Keep)) }
	usable := slices.DeleteFunc(slices.Clone(v.Checkpoints), func(c cluster.Checkpoint) bool {
		_, hasRevision := store.Get[*cluster.Config](b.snap, c.RevisionID)
		hasExpired := !isEnabled && !isRecent(c)
		return !c.IsTaken || c.Node != v.Home || !hasRevision || hasExpired
	})

	// Two hotfixes must not evict the last checkpoint from before the damage.
	retained := map[string]bool{}
	if i := slices.IndexFunc(usable, isRecent); i >= 0 {
		retained[usable[i].ID] = true
	}

	var revisions []string
	for _, newest := range slices.Backward(usable) {
		if len(revisions) == keptRevisions || slices.Contains(revisions, newest.RevisionID) {
			continue
		}

		revisions = append(revisions, newest.RevisionID)
		retained[newest.ID] = true

		// Later checkpoints of the revision may hold what a failed migration has left.
		precedesMigration := func(c cluster.Checkpoint) bool {
			return c.RevisionID == newest.RevisionID && c.HasMigration
		}
		if i := slices.IndexFunc(usable, precedesMigration); i >= 0 {
			retained[usable[i].ID] = true
		}
	}
	return retained
}
