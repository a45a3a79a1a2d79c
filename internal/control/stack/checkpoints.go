package stack

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/volume/homes"
)

// A deploy waits this long for its checkpoint.
const (
	checkpointTimeout        = 45 * time.Minute
	defaultCheckpointTimeout = 2 * time.Minute
)

// markFailedDeploy marks the checkpoint of a rollout that another replaces, if it has started new code and its revision
// has not been live. o is that revision's outcome.
func (d draft) markFailedDeploy(r *cluster.Rollout, o cluster.Outcome) {
	hasBegun := func(c *cluster.ServiceChange) bool { return c.Progress != cluster.ChangeWaits }
	if r == nil || r.Checkpoint == nil || o.WasLive || !slices.ContainsFunc(r.Changes, hasBegun) {
		return
	}

	d.editCheckpoints(r.Checkpoint.ID, r.Checkpoint.Volumes, func(c *cluster.Checkpoint) { c.PrecedesFailure = true })
}

// editCheckpoints applies edit to the checkpoint with an ID in the records of the volumes.
func (d draft) editCheckpoints(id string, volumes []string, edit func(*cluster.Checkpoint)) {
	for _, volume := range volumes {
		d.editVolume(volume, func(v *cluster.Volume) {
			if i := slices.IndexFunc(v.Checkpoints, func(c cluster.Checkpoint) bool { return c.ID == id }); i >= 0 {
				edit(&v.Checkpoints[i])
			}
		})
	}
}

// noteNoCheckpoint records why the latest revision goes on without a checkpoint, or with "" that it has one.
func (d draft) noteNoCheckpoint(stack *cluster.Stack, why string) {
	stack.Latest().NoCheckpoint = shorten(why)
}

// advanceCheckpoint does the next thing in a rollout's checkpoint stage, and reports whether there may be more.
func (d draft) advanceCheckpoint(stack *cluster.Stack, view *rollout.View) bool {
	stage, snap, now := stack.Rollout.Checkpoint, d.snapshot(), d.m.Store.Now()
	if stage.AskedAt.IsZero() {
		stage.AskedAt, stage.IsDone = now, findCheckpointBase(snap, stack).ID == ""
		if stage.IsDone {
			d.noteNoCheckpoint(stack, "no revision has been live yet")
		} else {
			d.askForCheckpoint(stack)
		}
		return true
	}

	labelled := slices.DeleteFunc(slices.Clone(stage.Volumes), isAmong(stage.Defaults))
	hasLabelled, err := judgeCheckpoint(snap, stage, labelled, now.Add(-checkpointTimeout))
	hasDefaults, defaultsErr := judgeCheckpoint(snap, stage, stage.Defaults, now.Add(-defaultCheckpointTimeout))
	switch {
	case err != nil && stage.IsOptional:
		o := stack.Latest()
		o.Warnings = append(o.Warnings[:min(len(o.Warnings), maxKeptWarnings-1)], shorten(err.Error()))
		d.noteNoCheckpoint(stack, err.Error())
		stage.IsDone = true
	case err != nil:
		reason := fmt.Sprintf("%.500s\nNo service was changed. To deploy anyway, add --allow no-checkpoint", err)
		d.stop(stack, view, view.FailBeforeChanges("", reason))
	case hasLabelled && defaultsErr != nil:
		d.noteNoCheckpoint(stack, defaultsErr.Error())
		d.acceptCheckpoint(stage, labelled)
		d.askForStartCopies(stage, datasafety.PlanStartCopies(snap, stack, labelled))
	case hasLabelled && hasDefaults:
		d.noteNoCheckpoint(stack, "")
		d.acceptCheckpoint(stage, stage.Volumes)
		d.askForStartCopies(stage, datasafety.PlanStartCopies(snap, stack, stage.Volumes))
	default:
		return false
	}
	return true
}

// askForCheckpoint writes the checkpoint of a stack's rollout into the records of its volumes.
func (d draft) askForCheckpoint(stack *cluster.Stack) {
	snap, stage := d.snapshot(), stack.Rollout.Checkpoint
	live, state := findCheckpointBase(snap, stack), recordState(snap, stack)
	change := compareRollout(snap, stack.Rollout)
	config, _ := store.Get[*cluster.Config](snap, stack.Latest().ID) // findSuccessor has found it
	for _, w := range listWrittenVolumes(snap, stack.ID, readRevision(config).Services) {
		for _, v := range w.records {
			if !slices.Contains(stage.Volumes, v.ID) {
				continue
			}

			settings := w.checkpointSettings(v)
			c := cluster.Checkpoint{
				ID:           stage.ID,
				Stack:        stack.ID,
				Node:         v.Home,
				Revision:     live.Number,
				RevisionID:   live.ID,
				Before:       stack.Latest().Number,
				HasMigration: rollsOutMigration(stack.Rollout),
				DataMark:     cmp.Or(snap.DataMarkOf(v), cluster.DataMark{At: stage.AskedAt}),
				State:        state,
				IsDefault:    slices.Contains(stage.Defaults, v.ID),
				AskedAt:      stage.AskedAt,
				Keep:         cmp.Or(settings.Checkpoint, cluster.DefaultCheckpointKeep),
				Freeze:       choosePause(settings, change),
			}
			c.IsForSettings = change == cluster.NewSettings
			d.editVolume(v.ID, func(v *cluster.Volume) { v.Checkpoints = append(v.Checkpoints, c) })
		}
	}
}

// judgeCheckpoint reports whether the volumes have their copies, or returns why one will not get it. A checkpoint that
// was asked for before expiry has taken too long.
func judgeCheckpoint(
	snap *store.Snapshot,
	stage *cluster.CheckpointStage,
	volumes []string,
	expiry time.Time,
) (isComplete bool, _ error) {
	isComplete = true
	for _, id := range volumes {
		v, exists := store.Get[*cluster.Volume](snap, id)
		if !exists { // a user has given its data up
			continue
		}

		report := v.CheckpointReport(stage.ID)
		isAsked := slices.ContainsFunc(v.Checkpoints, func(c cluster.Checkpoint) bool {
			return c.ID == stage.ID && c.Node == v.Home
		})

		problem := report.Err
		switch {
		case homes.IsLost(snap, v):
			problem = "the node is down, or has lost the volume"
		case !isAsked:
			problem = "the volume has moved meanwhile"
		case report.ID == "" && stage.AskedAt.Before(expiry):
			problem = "it took too long"
		}
		if problem != "" {
			return false, fmt.Errorf("the checkpoint of %s on %s failed: %s",
				v.Name, homes.Hostname(snap, v.Home), problem)
		}

		isComplete = isComplete && report.IsComplete()
	}
	return isComplete, nil
}

// acceptCheckpoint makes the complete copies of the volumes a restore point, and lets its rollout go on.
func (d draft) acceptCheckpoint(stage *cluster.CheckpointStage, volumes []string) {
	stage.IsDone = true
	for _, id := range volumes {
		isDefault := slices.Contains(stage.Defaults, id)
		d.editVolume(id, func(v *cluster.Volume) { homes.EvictCheckpoints(d.snapshot(), v, isDefault) })
	}
	d.editCheckpoints(stage.ID, volumes, func(c *cluster.Checkpoint) { c.IsTaken = true })
}
