package volume

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// For this long after its start, a planned move waits for its target to fetch the checkpoints.
const (
	defaultCarryTime  = time.Minute
	labelledCarryTime = 45 * time.Minute
)

// pruneCheckpoints takes the checkpoints that are no longer needed out of a record, upon which their node deletes them.
func (b *planBuilder) pruneCheckpoints(v *cluster.Volume) {
	b.pruneDeletedCheckpoints(v)
	if len(v.Checkpoints) == 0 {
		return
	}

	// A former primary node keeps its checkpoints, also while it is down, for as long as it is a member.
	for _, c := range v.Checkpoints {
		if c.IsTaken && c.Node != v.Home && b.hasLeft(c.Node) {
			b.addGroup("volume "+v.Name+": a checkpoint's node has left", b.edit(v.ID, func(v *cluster.Volume) {
				homes.DeleteCheckpointEarly(b.snap, v, c, "its node has left the swarm")
			}))
			return
		}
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

// pruneDeletedCheckpoints forgets the early deletions of checkpoints that would be gone by now in any case.
func (b *planBuilder) pruneDeletedCheckpoints(v *cluster.Volume) {
	isOver := func(c cluster.DeletedCheckpoint) bool {
		return b.stack(c.Stack) == nil || b.hasPassed(c.AskedAt.Add(c.Keep))
	}
	if slices.ContainsFunc(v.DeletedCheckpoints, isOver) {
		b.addGroup("volume "+v.Name+": a deleted checkpoint has expired", b.edit(v.ID, func(v *cluster.Volume) {
			v.DeletedCheckpoints = slices.DeleteFunc(v.DeletedCheckpoints, isOver)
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
	if stage != nil && c.BeforeStartOf != "" {
		return c.ID == stage.StartCopyID(c.BeforeStartOf)
	}
	return stage != nil && stage.ID == c.ID && (c.IsTaken || !stage.IsDone)
}

// chooseCheckpoints returns the IDs of the checkpoints that a user may want to go back to.
func (b *planBuilder) chooseCheckpoints(v *cluster.Volume) map[string]bool {
	isEnabled := v.Settings.Checkpoint > 0
	if !isEnabled && cluster.DeletesCheckpoints(v.Declared[cluster.LabelCheckpoint]) {
		return nil
	}

	usable := slices.DeleteFunc(slices.Clone(v.Checkpoints), func(c cluster.Checkpoint) bool {
		return !c.IsTaken || c.BeforeStartOf != ""
	})

	// People remove a stack after a bad release. Its checkpoint may then have the only good data, and lasts for its time.
	ofRevisions := slices.DeleteFunc(slices.Clone(usable), func(c cluster.Checkpoint) bool {
		_, hasRevision := store.Get[*cluster.Config](b.snap, c.RevisionID)
		return !hasRevision
	})

	// A label that is merely absent may have gone with a rollback, so the checkpoints last for their time.
	newest, retained := homes.FindNewestCheckpoints(ofRevisions), map[string]bool{}
	for _, c := range usable {
		staysAtAnyAge := isEnabled && !c.IsDefault && newest[c.ID]
		retained[c.ID] = staysAtAnyAge || !b.hasPassed(c.AskedAt.Add(c.Keep))
	}
	return retained
}

// findCarryProblem returns why the target of a volume's move lacks a checkpoint, or "" if it has it. isFinal is false
// while the target may still fetch it.
func (b *planBuilder) findCarryProblem(v *cluster.Volume, c cluster.Checkpoint) (problem string, isFinal bool) {
	limit := labelledCarryTime
	if c.IsDefault {
		limit = defaultCarryTime
	}

	switch result := v.Reports[v.Moving.To].Checkpoint(c.ID); {
	case result.ID != "":
		return result.Err, true
	case v.Moving.Step != cluster.StepCopying:
		return "it was taken after the tasks were told to stop", true
	}
	return "it takes too long", b.hasPassed(v.Moving.Since.Add(limit))
}

// listCarried returns the checkpoints that the home has, and that a move should take along.
func listCarried(v *cluster.Volume) []cluster.Checkpoint {
	isGone := func(c cluster.Checkpoint) bool { return !v.CheckpointReport(c.ID).IsComplete() }
	return slices.DeleteFunc(v.CheckpointsToCarry(), isGone)
}

// waitsForCheckpoints reports whether the target of a move is still fetching a checkpoint.
func (b *planBuilder) waitsForCheckpoints(m *move) bool {
	for _, v := range m.volumes {
		for _, c := range listCarried(v) {
			if _, isFinal := b.findCarryProblem(v, c); !isFinal {
				return true
			}
		}
	}
	return false
}

// checkCarriedCheckpoints returns an error if a move would lose a checkpoint that it needs. Its target must be a member.
func (b *planBuilder) checkCarriedCheckpoints(v *cluster.Volume) error {
	for _, c := range listCarried(v) {
		problem, isFinal := b.findCarryProblem(v, c)
		if v.Moving.NeedsCheckpoints && !c.IsDefault && problem != "" && isFinal {
			return fmt.Errorf("the checkpoint of revision %d cannot move along: %s. The stack is protected: "+
				"to move without it, add --allow data", c.Revision, problem)
		}
	}
	return nil
}

// handOverCheckpoints gives the target of a move that is being committed the checkpoints that it has fetched.
func (b *planBuilder) handOverCheckpoints(v *cluster.Volume) {
	for _, carried := range listCarried(v) {
		i := slices.IndexFunc(v.Checkpoints, func(c cluster.Checkpoint) bool { return c.ID == carried.ID })
		if v.Reports[v.Moving.To].Checkpoint(carried.ID).IsComplete() {
			v.Checkpoints[i].Node = v.Moving.To
			continue
		}

		problem, _ := b.findCarryProblem(v, carried)
		cause := fmt.Sprintf("it could not move to %s with the volume: %.200s",
			homes.Hostname(b.snap, v.Moving.To), problem)
		homes.DeleteCheckpointEarly(b.snap, v, carried, cause)
		v.Moving.LostCheckpoints++
	}
}
