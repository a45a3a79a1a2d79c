package stacks

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// checkpointTimeout is how long a deploy waits for its checkpoint.
const checkpointTimeout = 45 * time.Minute

// stackCheckpoint is a checkpoint with all the volumes that still have it.
type stackCheckpoint struct {
	cluster.Checkpoint
	volumes []*cluster.Volume
}

// listCheckpoints returns the checkpoints of a stack that can be restored, oldest first.
func listCheckpoints(snap *store.Snapshot, stack string) (list []*stackCheckpoint) {
	for v := range store.List[*cluster.Volume](snap) {
		for _, c := range v.Checkpoints {
			if c.Stack != stack || !c.IsTaken || c.Node != v.Home || !v.CheckpointReport(c.ID).IsComplete() {
				continue
			}
			if _, hasRevision := store.Get[*cluster.Config](snap, c.RevisionID); !hasRevision {
				continue
			}

			if i := slices.IndexFunc(list, func(known *stackCheckpoint) bool { return known.ID == c.ID }); i >= 0 {
				list[i].volumes = append(list[i].volumes, v)
			} else {
				list = append(list, &stackCheckpoint{c, []*cluster.Volume{v}})
			}
		}
	}

	for _, c := range list {
		slices.SortStableFunc(c.volumes, func(a, b *cluster.Volume) int { return cmp.Compare(a.Name, b.Name) })
	}
	slices.SortFunc(list, func(a, b *stackCheckpoint) int {
		return cmp.Or(cmp.Compare(a.Before, b.Before), a.AskedAt.Compare(b.AskedAt))
	})
	return list
}

// findCheckpointOf returns a revision's checkpoint from before any migration was tried, or nil if it has no checkpoint.
func findCheckpointOf(all []*stackCheckpoint, revision int) (found *stackCheckpoint) {
	for _, c := range all {
		if c.Revision == revision && (found == nil || !found.HasMigration) {
			found = c
		}
	}
	return found
}

// describeCheckpoints returns a stack's checkpoints for its history.
func describeCheckpoints(snap *store.Snapshot, stack string) (list []shoalapi.StackCheckpoint) {
	for _, c := range listCheckpoints(snap, stack) {
		shown := shoalapi.StackCheckpoint{Revision: c.Revision, Before: c.Before, HasMigration: c.HasMigration}
		for _, v := range c.volumes {
			report := v.CheckpointReport(c.ID)
			shown.At, shown.Took = cmp.Or(shown.At, report.At), max(shown.Took, report.Took)
			shown.Volumes = append(shown.Volumes, shoalapi.RestoredVolume{
				Name:   v.Name,
				Node:   homes.Hostname(snap, v.Home),
				Source: cluster.SourceCheckpoint,
				At:     report.At,
				Size:   report.Size,
			})
		}
		list = append(list, shown)
	}
	return list
}

func rollsOutMigration(r *cluster.Rollout) bool {
	return slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool { return c.HasSteps || c.IsAwaited })
}

// rollsOutImage reports whether a service gets another image, whose program may upgrade data by itself.
func rollsOutImage(snap *store.Snapshot, r *cluster.Rollout) bool {
	return slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool {
		if c.Spec == nil {
			return false
		}

		s, exists := store.Get[*cluster.Service](snap, c.ID)
		return !exists || cluster.ImageOf(cmp.Or(s.SpecInForce(), &s.Spec)) != cluster.ImageOf(c.Spec)
	})
}

// planCheckpoint returns the checkpoint stage of a rollout, or nil if it needs none.
func (s *submission) planCheckpoint(
	snap *store.Snapshot,
	r *cluster.Rollout,
	specs rollout.Specs,
) *cluster.CheckpointStage {
	mayChangeData := rollsOutMigration(r) || rollsOutImage(snap, r)
	hasDataToLose := len(snap.StackServices(s.stack)) > 0 && snap.Preview(s.stack) == nil
	if !s.rules().takesCheckpoint || !mayChangeData || !hasDataToLose || !snap.ManagersSupport(cluster.Level6) {
		return nil
	}

	stage := &cluster.CheckpointStage{ID: cluster.NewID()}
	stage.IsOptional = slices.Contains(s.Allow, shoalapi.AllowNoCheckpoint)

	var chosen, unlabeled []string
	for _, w := range listWrittenVolumes(snap, s.stack, specs) {
		for _, v := range w.records {
			if w.checkpointSettings(v).Checkpoint > 0 {
				stage.Volumes, stage.Services = append(stage.Volumes, v.ID), addSorted(stage.Services, w.services...)
				chosen = addSorted(chosen, v.Name)
			} else if w.labels[cluster.LabelCheckpoint] == "" {
				unlabeled = addSorted(unlabeled, v.Name)
			}
		}
	}

	if len(chosen) == 0 {
		if rollsOutMigration(r) {
			s.out.Unprotected = unlabeled
		}
		return nil
	}

	s.out.Checkpointed = chosen
	return stage
}

// findLastLive returns the outcome of the revision to which a stack's data belongs, or a zero one.
func findLastLive(stack *cluster.Stack) cluster.Outcome {
	for _, o := range slices.Backward(stack.Outcomes) {
		if o.WasLive || o.WasWritten {
			return o
		}
	}
	return cluster.Outcome{}
}

// isRetryAfterCheckpoint reports whether the last live revision has a recent checkpoint from before a deploy that has
// failed, and may have changed the data. A new checkpoint would hold that damage.
func isRetryAfterCheckpoint(snap *store.Snapshot, stack *cluster.Stack, now time.Time) bool {
	live := findLastLive(stack)
	return slices.ContainsFunc(listCheckpoints(snap, stack.ID), func(c *stackCheckpoint) bool {
		if c.RevisionID != live.ID || c.Before == live.Number || now.Sub(c.AskedAt) >= c.Keep {
			return false
		}

		wasUndone := slices.ContainsFunc(stack.Outcomes, func(o cluster.Outcome) bool {
			return o.Number == c.Before && o.WentBack && len(o.Stayed) == 0
		})
		return c.HasMigration || !wasUndone
	})
}

// advanceCheckpoint does the next thing in a rollout's checkpoint stage, and reports whether there may be more.
func (d draft) advanceCheckpoint(stack *cluster.Stack, view *rollout.View) bool {
	stage, now := stack.Rollout.Checkpoint, d.m.Store.Now()
	if stage.AskedAt.IsZero() {
		stage.AskedAt = now
		stage.IsDone = findLastLive(stack).ID == "" || isRetryAfterCheckpoint(d.snapshot(), stack, now)
		if !stage.IsDone {
			d.askForCheckpoint(stack)
		}
		return true
	}

	switch isComplete, err := judgeCheckpoint(d.snapshot(), stage, now); {
	case err != nil && stage.IsOptional:
		o := stack.Latest()
		o.Warnings = append(o.Warnings[:min(len(o.Warnings), maxKeptWarnings-1)], shorten(err.Error()))
		stage.IsDone = true
	case err != nil:
		reason := fmt.Sprintf("%.500s\nNo service was changed. To deploy anyway, add --allow no-checkpoint", err)
		d.stop(stack, view, view.FailBeforeChanges("", reason))
	case isComplete:
		d.acceptCheckpoint(stage)
	default:
		return false
	}
	return true
}

// askForCheckpoint writes the checkpoint of a stack's rollout into the records of its volumes.
func (d draft) askForCheckpoint(stack *cluster.Stack) {
	snap, stage, live := d.snapshot(), stack.Rollout.Checkpoint, findLastLive(stack)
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
				AskedAt:      stage.AskedAt,
				Keep:         settings.Checkpoint,
				Freeze:       settings.FreezeLimit(),
			}
			d.editVolume(v.ID, func(v *cluster.Volume) { v.Checkpoints = append(v.Checkpoints, c) })
		}
	}
}

// judgeCheckpoint reports whether all volumes have their copies, or returns why one will not get it.
func judgeCheckpoint(snap *store.Snapshot, stage *cluster.CheckpointStage, now time.Time) (isComplete bool, _ error) {
	isComplete = true
	for _, id := range stage.Volumes {
		v, exists := store.Get[*cluster.Volume](snap, id)
		if !exists { // a user has given its data up
			continue
		}

		report := v.CheckpointReport(stage.ID)
		isAsked := slices.ContainsFunc(v.Checkpoints, func(c cluster.Checkpoint) bool {
			return c.ID == stage.ID && c.Node == v.Home
		})

		problem := report.Err
		switch home, _ := snap.Node(v.Home); {
		case homes.IsLost(snap, v):
			problem = "the node is down, or has lost the volume"
		case home.FeatureLevel() < cluster.Level6:
			problem = "the node needs a newer version of Shoal"
		case !isAsked:
			problem = "the volume has moved meanwhile"
		case report.ID == "" && now.Sub(stage.AskedAt) > checkpointTimeout:
			problem = fmt.Sprintf("it took more than %.0f minutes", checkpointTimeout.Minutes())
		}
		if problem != "" {
			return false, fmt.Errorf("the checkpoint of %s on %s failed: %s",
				v.Name, homes.Hostname(snap, v.Home), problem)
		}

		isComplete = isComplete && report.IsComplete()
	}
	return isComplete, nil
}

// acceptCheckpoint makes a complete checkpoint a restore point, and lets its rollout go on.
func (d draft) acceptCheckpoint(stage *cluster.CheckpointStage) {
	stage.IsDone = true
	for _, id := range stage.Volumes {
		d.editVolume(id, func(v *cluster.Volume) {
			for i, c := range v.Checkpoints {
				v.Checkpoints[i].IsTaken = c.IsTaken || c.ID == stage.ID
			}
		})
	}
}

// findCheckpointPoint returns the restore point of a revision's checkpoint, or for 0 that of the newest checkpoint.
func findCheckpointPoint(snap *store.Snapshot, stack string, number int) (*restorePoint, error) {
	all := listCheckpoints(snap, stack)
	if latestNumber(snap, stack) == 0 && len(snap.StackServices(stack)) == 0 {
		return nil, refusal("stack %s is not deployed: check the name with 'shoal stack ls'.\n"+
			"A removed stack has no checkpoints, but 'shoal stack restore' reads its backups", stack)
	}
	if len(all) == 0 {
		return nil, refusal("stack %s has no checkpoint.\nDeploys take checkpoints of volumes with the label %s.\n"+
			"To go back to a backup: shoal stack restore %[1]s", stack, cluster.LabelCheckpoint)
	}

	c := all[len(all)-1]
	if number != 0 {
		c = findCheckpointOf(all, number)
	}
	if c == nil {
		var numbers []string
		for _, other := range all {
			numbers = append(numbers, fmt.Sprint(other.Revision))
		}
		return nil, refusal("revision %d of stack %s has no checkpoint: --to takes %s",
			number, stack, text.List(slices.Compact(numbers)))
	}

	config, _ := store.Get[*cluster.Config](snap, c.RevisionID)
	revision, err := cluster.ParseRevision(&config.Spec)
	if err != nil {
		return nil, invalidArgument("%s", err)
	}

	p := &restorePoint{
		id:       c.ID,
		origin:   fmt.Sprintf("rollback to %d with data", c.Revision),
		number:   c.Revision,
		revision: revision,
		dataMark: *markOfRevision(snap, config),
		at:       c.volumes[0].CheckpointReport(c.ID).At,
	}
	for _, v := range c.volumes {
		report := v.CheckpointReport(c.ID)
		p.volumes = append(p.volumes, pointVolume{
			name:       v.Name,
			id:         v.ID,
			checkpoint: c.ID,
			at:         report.At,
			size:       report.Size,
			holdsDump:  v.Settings.Backup.Before != "",
		})
	}

	if first := findCheckpointOf(all, c.Revision); first != c {
		p.notes = append(p.notes, fmt.Sprintf("This checkpoint is from after the migration of revision %d was tried. "+
			"For the checkpoint from before that, add --to %d.", first.Before, c.Revision))
	}
	return p, nil
}

// warnOfLastingMigration tells a user who rolls back only the code that the data keeps a later migration.
func (s *submission) warnOfLastingMigration(snap *store.Snapshot) {
	stack, target := loadStack(snap, s.stack), s.out.RolledBackTo
	last := 0
	for _, o := range stack.Outcomes {
		if len(o.Migrated) > 0 || o.DataMark.Revision == o.Number {
			last = o.Number
		}
	}
	if last <= target {
		return
	}

	// A restore may have undone that migration already.
	hasVolumes, isMigrated := false, false
	for _, w := range listWrittenVolumes(snap, s.stack, s.specs()) {
		for _, v := range w.records {
			mark, isRestored := stack.RestoredMark(v)
			hasVolumes, isMigrated = true, isMigrated || !isRestored || mark.Revision > target
		}
	}

	warning := fmt.Sprintf("the migration of revision %d stays, so revision %d runs on the migrated data. ",
		last, target)
	switch {
	case !hasVolumes:
		s.warn("%sTo undo the migration, restore the database from its own backup", warning)
	case !isMigrated:
	case findCheckpointOf(listCheckpoints(snap, s.stack), target) != nil:
		s.warn("%sTo take the data back too: 'shoal stack rollback --with-data --to %d %s'", warning, target, s.stack)
	default:
		s.warn("%sIt has no checkpoint; to go back to a backup: 'shoal stack restore --at TIME %s'", warning, s.stack)
	}
}
