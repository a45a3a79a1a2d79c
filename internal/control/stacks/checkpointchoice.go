package stacks

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// stackCheckpoint is a checkpoint with all the volumes that still have it.
type stackCheckpoint struct {
	cluster.Checkpoint
	volumes []*cluster.Volume
	// deploy is the outcome of the revision Before, or zero if that has left the history.
	deploy cluster.Outcome
}

// checkpointList holds the checkpoints of a stack that can be restored, oldest first.
type checkpointList []*stackCheckpoint

func listCheckpoints(snap *store.Snapshot, name string) (list checkpointList) {
	stack, _ := store.Get[*cluster.Stack](snap, name)
	for v, c := range snap.RestorableCheckpoints(name) {
		i := slices.IndexFunc(list, func(known *stackCheckpoint) bool { return known.ID == c.ID })
		if i < 0 {
			i, list = len(list), append(list, &stackCheckpoint{Checkpoint: c, deploy: findOutcome(stack, c.Before)})
		}

		// Its volumes may have different labels.
		list[i].volumes = append(list[i].volumes, v)
		list[i].IsDefault, list[i].Keep = list[i].IsDefault && c.IsDefault, max(list[i].Keep, c.Keep)
	}

	for _, c := range list {
		slices.SortStableFunc(c.volumes, func(a, b *cluster.Volume) int { return cmp.Compare(a.Name, b.Name) })
	}
	slices.SortFunc(list, func(a, b *stackCheckpoint) int {
		return cmp.Or(cmp.Compare(a.Before, b.Before), a.AskedAt.Compare(b.AskedAt))
	})
	return list
}

// findOutcome returns the outcome of a revision, or a zero one. stack may be nil.
func findOutcome(stack *cluster.Stack, number int) cluster.Outcome {
	for _, o := range cmp.Or(stack, &cluster.Stack{}).Outcomes {
		if o.Number == number {
			return o
		}
	}
	return cluster.Outcome{}
}

// findNewest returns the last checkpoint that matches, or nil.
func (all checkpointList) findNewest(matches func(*stackCheckpoint) bool) *stackCheckpoint {
	for _, c := range slices.Backward(all) {
		if matches(c) {
			return c
		}
	}
	return nil
}

// findOfRevision returns what --to selects: a revision's checkpoint from before the first deploy that may have damaged
// its data. It returns nil if the revision has no checkpoint.
func (all checkpointList) findOfRevision(revision int) *stackCheckpoint {
	return all.findBeforeDamage(all.findNewest(func(c *stackCheckpoint) bool { return c.Revision == revision }))
}

// findBeforeDeploy returns what --before selects, or nil.
func (all checkpointList) findBeforeDeploy(revision int) *stackCheckpoint {
	return all.findNewest(func(c *stackCheckpoint) bool { return c.Before == revision })
}

// findDefault returns the checkpoint from before the latest release and its failed attempts, or nil. An attempt that
// is older than the checkpoints' duration has not kept the site from serving since.
func (all checkpointList) findDefault() *stackCheckpoint {
	if len(all) == 0 {
		return nil
	}

	newest := all[len(all)-1]
	isTooOld := func(c *stackCheckpoint) bool { return newest.AskedAt.Sub(c.AskedAt) >= c.Keep && c != newest }
	return checkpointList(slices.DeleteFunc(slices.Clone(all), isTooOld)).findBeforeDamage(newest)
}

// findBeforeDamage returns the first checkpoint of newest's revision after which a failed deploy may have changed the
// data, or else newest, which may be nil.
func (all checkpointList) findBeforeDamage(newest *stackCheckpoint) *stackCheckpoint {
	for _, c := range all {
		if newest == nil || c.RevisionID != newest.RevisionID {
			continue
		}

		// A new image that went back completely is not to blame for the trouble of a later release that went live.
		wasUndone := c.deploy.WentBack && len(c.deploy.Stayed) == 0
		isAcquitted := !c.HasMigration && wasUndone && newest.deploy.WasLive
		if c.MayPrecedeDamage() && !isAcquitted {
			return c
		}
	}
	return newest
}

// findOption returns the option that selects a checkpoint, or "".
func (all checkpointList) findOption(c *stackCheckpoint) string {
	switch c {
	case all.findOfRevision(c.Revision):
		return fmt.Sprint("--to ", c.Revision)
	case all.findBeforeDeploy(c.Before):
		return fmt.Sprint("--before ", c.Before)
	}
	return ""
}

// findUncoveredRelease returns a revision that went on without a checkpoint although a release after c's revision had
// gone live, or a zero outcome. Going back to c would skip that live release too.
func (all checkpointList) findUncoveredRelease(stack *cluster.Stack, c *stackCheckpoint) cluster.Outcome {
	hasLaterRelease := false
	for _, o := range stack.Outcomes {
		if hasLaterRelease && o.NoCheckpoint != "" && o.Number > c.Before && all.findBeforeDeploy(o.Number) == nil {
			return o
		}
		hasLaterRelease = hasLaterRelease || (o.WasLive && o.Number > c.Revision)
	}
	return cluster.Outcome{}
}

// describeCheckpoints returns a stack's checkpoints for its history.
func describeCheckpoints(snap *store.Snapshot, stack *cluster.Stack) (list []shoalapi.StackCheckpoint) {
	all := listCheckpoints(snap, stack.ID)
	chosen := all.findDefault()
	for _, c := range all {
		shown := shoalapi.StackCheckpoint{Revision: c.Revision, Before: c.Before, HasMigration: c.HasMigration}
		shown.Option, shown.PrecedesFailure = all.findOption(c), c.PrecedesFailure
		shown.IsChosen = c == chosen && all.findUncoveredRelease(stack, c).ID == ""
		if c.IsDefault {
			shown.EndsAt = c.AskedAt.Add(c.Keep)
		}

		for _, v := range c.volumes {
			report := v.CheckpointReport(c.ID)
			shown.At, shown.Took = cmp.Or(shown.At, report.At), max(shown.Took, report.Took)
			shown.Volumes = append(shown.Volumes, shoalapi.RestoredVolume{
				Name:   v.Name,
				Node:   homes.Hostname(snap, v.CheckpointNode(c.ID)),
				Source: cluster.SourceCheckpoint,
				At:     report.At,
				Size:   report.Size,
			})
		}
		list = append(list, shown)
	}
	return list
}

// choose returns the checkpoint that a request selects. There must be at least one.
func (all checkpointList) choose(stack *cluster.Stack, r shoalapi.StackRestore) (*stackCheckpoint, error) {
	var revisions, deploys []string
	for _, c := range all {
		revisions, deploys = append(revisions, fmt.Sprint(c.Revision)), append(deploys, fmt.Sprint(c.Before))
	}

	switch {
	case r.To != 0 && all.findOfRevision(r.To) == nil:
		return nil, refusal("revision %d of stack %s has no checkpoint: --to takes %s",
			r.To, stack.ID, text.List(slices.Compact(revisions)))
	case r.To != 0:
		return all.findOfRevision(r.To), nil
	case r.Before != 0 && all.findBeforeDeploy(r.Before) == nil:
		return nil, refusal("stack %s has no checkpoint from before revision %d: --before takes %s",
			stack.ID, r.Before, text.List(slices.Compact(deploys)))
	case r.Before != 0:
		return all.findBeforeDeploy(r.Before), nil
	}

	c := all.findDefault()
	if o := all.findUncoveredRelease(stack, c); o.ID != "" {
		return nil, refusal("revision %d of stack %s has no checkpoint from before it: %s.\n"+
			"The newest checkpoint is that of revision %d, from %s.\n"+
			"To go that far back: shoal stack rollback --with-data %s %[2]s\n"+
			"To go back to a backup: shoal stack restore %[2]s",
			o.Number, stack.ID, o.NoCheckpoint, c.Revision, c.AskedAt.UTC().Format(time.RFC3339), all.findOption(c))
	}
	return c, nil
}

// refuseWithoutCheckpoint says why a stack has no checkpoint, as far as that is known.
func refuseWithoutCheckpoint(snap *store.Snapshot, stack *cluster.Stack) error {
	why := fmt.Sprintf("A deploy takes one only before new code or a migration.\n"+
		"Without the label %s, it does so only if that is cheap,\nand keeps the checkpoint for a day",
		cluster.LabelCheckpoint)
	if o := stack.Latest(); o.NoCheckpoint != "" {
		why = fmt.Sprintf("Revision %d took none: %s", o.Number, o.NoCheckpoint)
	}

	for v := range store.List[*cluster.Volume](snap) {
		for _, c := range v.Checkpoints {
			if problem := v.CheckpointReport(c.ID).Err; c.Stack == stack.ID && c.IsTaken && problem != "" {
				why = fmt.Sprintf("%s had one of revision %d, but %s", v.Name, c.Revision, problem)
			}
		}
	}
	return refusal("stack %s has no checkpoint.\n%s.\nTo go back to a backup: shoal stack restore %[1]s", stack.ID, why)
}

// findCheckpointPoint returns the restore point of the checkpoint that a request selects.
func findCheckpointPoint(snap *store.Snapshot, stack *cluster.Stack, r shoalapi.StackRestore) (*restorePoint, error) {
	all := listCheckpoints(snap, stack.ID)
	if len(all) == 0 {
		return nil, refuseWithoutCheckpoint(snap, stack)
	}

	c, err := all.choose(stack, r)
	if err != nil {
		return nil, err
	}

	p, err := newLocalPoint(snap, stack, c.RevisionID, c.State)
	if err != nil {
		return nil, err
	}

	p.id, p.at = c.ID, c.volumes[0].CheckpointReport(c.ID).At
	p.origin = fmt.Sprintf("rollback to %d with data", c.Revision)
	p.notes = append(p.notes, all.describeAlternatives(c)...)
	for _, v := range c.volumes {
		// Scripts from before the default checkpoints still make a choice for these volumes.
		isDefault := slices.ContainsFunc(v.Checkpoints, func(own cluster.Checkpoint) bool {
			return own.ID == c.ID && own.IsDefault
		})
		if isDefault && slices.Contains(slices.Concat(r.Keep, r.Empty), v.Name) {
			continue
		}

		report := v.CheckpointReport(c.ID)
		p.notes = append(p.notes, describeMoveBack(snap, v, v.CheckpointNode(c.ID))...)
		p.volumes = append(p.volumes, pointVolume{
			name:       v.Name,
			id:         v.ID,
			node:       v.CheckpointNode(c.ID),
			checkpoint: c.ID,
			at:         report.At,
			size:       report.Size,
			holdsDump:  v.Settings.Backup.Before != "",
		})
	}
	return p, nil
}

// describeAlternatives returns the plan's notes on the other checkpoints of c's revision.
func (all checkpointList) describeAlternatives(c *stackCheckpoint) (notes []string) {
	if first := all.findOfRevision(c.Revision); first.AskedAt.Before(c.AskedAt) {
		notes = append(notes, fmt.Sprintf("This checkpoint is from after revision %d was tried. "+
			"For the checkpoint from before that, use --to %d.", first.Before, c.Revision))
	}

	if newest := all.findNewest(func(o *stackCheckpoint) bool { return o.RevisionID == c.RevisionID }); newest != c {
		notes = append(notes, fmt.Sprintf("This checkpoint is from before revision %d failed. If that did no damage, "+
			"--before %d takes a newer one, and loses fewer writes.", c.Before, newest.Before))
	}
	return notes
}
