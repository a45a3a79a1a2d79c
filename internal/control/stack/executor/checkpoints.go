package executor

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/volume/homes"
)

// A deploy waits this long for its checkpoint.
const (
	checkpointTimeout        = 45 * time.Minute
	defaultCheckpointTimeout = 2 * time.Minute
)

// MarkFailedDeploy marks the checkpoint of a rollout that another replaces, if it has started new code and its revision
// has not been live. o is that revision's outcome.
func MarkFailedDeploy(d control.Draft, r *cluster.Rollout, o cluster.Outcome) {
	hasBegun := func(c *cluster.ServiceChange) bool { return c.Progress != cluster.ChangeWaits }
	if r == nil || r.Checkpoint == nil || o.WasLive || !slices.ContainsFunc(r.Changes, hasBegun) {
		return
	}

	editCheckpoints(d, r.Checkpoint.ID, r.Checkpoint.Volumes, func(c *cluster.Checkpoint) { c.PrecedesFailure = true })
}

// editCheckpoints applies edit to the checkpoint with an ID in the records of the volumes.
func editCheckpoints(d control.Draft, id string, volumes []string, edit func(*cluster.Checkpoint)) {
	for _, volume := range volumes {
		d.EditVolume(volume, func(v *cluster.Volume) {
			if i := slices.IndexFunc(v.Checkpoints, func(c cluster.Checkpoint) bool { return c.ID == id }); i >= 0 {
				edit(&v.Checkpoints[i])
			}
		})
	}
}

// NoteNoCheckpoint records why the latest revision goes on without a checkpoint, or with "" that it has one.
func NoteNoCheckpoint(d control.Draft, stack *cluster.Stack, why string) {
	stack.Latest().NoCheckpoint = history.Shorten(why)
}

// advanceCheckpoint does the next thing in a rollout's checkpoint stage, and reports whether there may be more.
func advanceCheckpoint(d control.Draft, stack *cluster.Stack, view *rollout.View) bool {
	stage, snap, now := stack.Rollout.Checkpoint, d.State(), d.Now()
	if stage.AskedAt.IsZero() {
		stage.AskedAt, stage.IsDone = now, history.FindCheckpointBase(snap, stack).ID == ""
		if stage.IsDone {
			NoteNoCheckpoint(d, stack, "no revision has been live yet")
		} else {
			askForCheckpoint(d, stack)
		}
		return true
	}

	labelled := slices.DeleteFunc(slices.Clone(stage.Volumes), strlist.Among(stage.Defaults))
	hasLabelled, err := judgeCheckpoint(snap, stage, labelled, now.Add(-checkpointTimeout))
	hasDefaults, defaultsErr := judgeCheckpoint(snap, stage, stage.Defaults, now.Add(-defaultCheckpointTimeout))
	switch {
	case err != nil && stage.IsOptional:
		o := stack.Latest()
		o.Warnings = append(o.Warnings[:min(len(o.Warnings), history.MaxKeptWarnings-1)], history.Shorten(err.Error()))
		NoteNoCheckpoint(d, stack, err.Error())
		stage.IsDone = true
	case err != nil:
		reason := fmt.Sprintf("%.500s\nNo service was changed. To deploy anyway, add --allow no-checkpoint", err)
		stop(d, stack, view, view.FailBeforeChanges("", reason))
	case hasLabelled && defaultsErr != nil:
		NoteNoCheckpoint(d, stack, defaultsErr.Error())
		acceptCheckpoint(d, stage, labelled)
		askForStartCopies(d, stage, datasafety.PlanStartCopies(snap, stack, labelled))
	case hasLabelled && hasDefaults:
		NoteNoCheckpoint(d, stack, "")
		acceptCheckpoint(d, stage, stage.Volumes)
		askForStartCopies(d, stage, datasafety.PlanStartCopies(snap, stack, stage.Volumes))
	default:
		return false
	}
	return true
}

// askForCheckpoint writes the checkpoint of a stack's rollout into the records of its volumes.
func askForCheckpoint(d control.Draft, stack *cluster.Stack) {
	snap, stage := d.State(), stack.Rollout.Checkpoint
	live, state := history.FindCheckpointBase(snap, stack), history.RecordState(snap, stack)
	change := rollout.ComparePrograms(snap, stack.Rollout)
	config, _ := store.Get[*cluster.Config](snap, stack.Latest().ID) // FindSuccessor has found it
	for _, w := range datasafety.ListWrittenVolumes(snap, stack.ID, history.ReadRevision(config).Services) {
		for _, v := range w.Records {
			if !slices.Contains(stage.Volumes, v.ID) {
				continue
			}

			settings := w.CheckpointSettings(v)
			c := cluster.Checkpoint{
				ID:           stage.ID,
				Stack:        stack.ID,
				Node:         v.Home,
				Revision:     live.Number,
				RevisionID:   live.ID,
				Before:       stack.Latest().Number,
				HasMigration: rollout.HasMigration(stack.Rollout),
				DataMark:     cmp.Or(snap.DataMarkOf(v), cluster.DataMark{At: stage.AskedAt}),
				State:        state,
				IsDefault:    slices.Contains(stage.Defaults, v.ID),
				AskedAt:      stage.AskedAt,
				Keep:         cmp.Or(settings.Checkpoint, cluster.DefaultCheckpointKeep),
				Freeze:       datasafety.ChoosePause(settings, change),
			}
			c.IsForSettings = change == cluster.NewSettings
			d.EditVolume(v.ID, func(v *cluster.Volume) { v.Checkpoints = append(v.Checkpoints, c) })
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
func acceptCheckpoint(d control.Draft, stage *cluster.CheckpointStage, volumes []string) {
	stage.IsDone = true
	for _, id := range volumes {
		isDefault := slices.Contains(stage.Defaults, id)
		d.EditVolume(id, func(v *cluster.Volume) { homes.EvictCheckpoints(d.State(), v, isDefault) })
	}
	editCheckpoints(d, stage.ID, volumes, func(c *cluster.Checkpoint) { c.IsTaken = true })
}

// askForStartCopies writes start copies into the records of their volumes, beside the checkpoint of the stage.
func askForStartCopies(d control.Draft, stage *cluster.CheckpointStage, copies []datasafety.StartCopy) {
	for _, c := range copies {
		for _, volume := range c.Volumes {
			d.EditVolume(volume.ID, func(v *cluster.Volume) {
				i := slices.IndexFunc(v.Checkpoints, func(base cluster.Checkpoint) bool { return base.ID == stage.ID })
				if i < 0 {
					return
				}

				v.Checkpoints = append(v.Checkpoints, cluster.Checkpoint{
					ID:            c.ID,
					Stack:         v.Checkpoints[i].Stack,
					Node:          v.Home,
					IsDefault:     v.Checkpoints[i].IsDefault,
					BeforeStartOf: c.Service,
					AskedAt:       d.Now(),
				})
			})
		}
	}
}

// restoreStartCopy begins the move that gives the volumes of a stopped service their start copy.
func restoreStartCopy(d control.Draft, c datasafety.StartCopy) {
	for _, volume := range c.Volumes {
		d.EditVolume(volume.ID, func(v *cluster.Volume) {
			v.Stuck = ""
			v.Moving = &cluster.VolumeMove{
				ID:         c.ID,
				To:         v.Home,
				Source:     cluster.SourceCheckpoint,
				Step:       cluster.StepCopying,
				Checkpoint: c.ID,
				Since:      d.Now(),
				Requested:  true,
			}
		})
	}
}

// recordSetAside completes the records of data that has just been set aside from a stack's volumes, with what its
// services still run. The volume planner, which swaps the data, knows no specs.
func recordSetAside(d control.Draft, stack *cluster.Stack) {
	for v := range store.List[*cluster.Volume](d.State()) {
		for i, f := range v.Former {
			if !f.SetAside.AwaitsState || stack.FindOutcome(f.SetAside.Revision).ID != f.SetAside.RevisionID {
				continue
			}

			state := history.RecordStateOf(d.State(), stack, f.SetAside.RevisionID)
			d.EditVolume(v.ID, func(v *cluster.Volume) {
				v.Former[i].SetAside.State, v.Former[i].SetAside.AwaitsState = state, false
			})
		}
	}
}

// pruneStates drops what no restore point of the stack needs any more, so that its images and secrets can go.
func pruneStates(snap *store.Snapshot, stack *cluster.Stack) {
	if len(stack.States) == 0 {
		return
	}

	_, isNeeded := restorepoint.ListNeeds(snap, stack)
	stack.States = slices.DeleteFunc(stack.States, func(state cluster.StackState) bool { return !isNeeded[state.ID] })
	if len(stack.States) == 0 {
		stack.States = nil
	}
}
