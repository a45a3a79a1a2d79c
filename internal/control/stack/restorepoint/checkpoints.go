package restorepoint

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// stackCheckpoint is a checkpoint with all the volumes that still have it.
type stackCheckpoint struct {
	cluster.Checkpoint
	volumes []*cluster.Volume
	// deploy is the outcome of the revision Before, or zero if that has left the history.
	deploy cluster.Outcome
	// isFormer means that it is from before the stack was removed. Only its name selects it.
	isFormer bool
}

// nameCheckpoint returns the name of a checkpoint in the timeline. The number of its revision would not do, because
// each attempt to deploy that revision takes a checkpoint.
func nameCheckpoint(id string) string { return fmt.Sprintf("checkpoint-%.5s", id) }

// findNextRevision returns the number of the first revision that a checkpoint's data has not seen. A live revision
// that is deployed again takes a checkpoint of its own data.
func findNextRevision(revision, before int) int { return max(before, revision+1) }

// checkpointList holds the checkpoints of a stack that can be restored, oldest first.
type checkpointList []*stackCheckpoint

func listCheckpoints(snap *store.Snapshot, name string) checkpointList {
	return groupCheckpoints(findStack(snap, name), snap.RestorableCheckpoints(name))
}

func listFormerCheckpoints(snap *store.Snapshot, name string) checkpointList {
	list := groupCheckpoints(&cluster.Stack{}, snap.FormerCheckpoints(name))
	for _, c := range list {
		c.isFormer = true
	}
	return list
}

func groupCheckpoints(stack *cluster.Stack, all iter.Seq2[*cluster.Volume, cluster.Checkpoint]) (list checkpointList) {
	for v, c := range all {
		i := slices.IndexFunc(list, func(known *stackCheckpoint) bool { return known.ID == c.ID })
		if i < 0 {
			i, list = len(list), append(list, &stackCheckpoint{Checkpoint: c, deploy: stack.FindOutcome(c.Before)})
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

// findBeforeDeploy returns what --before selects: the checkpoint from before the last attempt to deploy a revision.
// It returns nil if there is none.
func (all checkpointList) findBeforeDeploy(revision int) *stackCheckpoint {
	return all.findNewest(func(c *stackCheckpoint) bool { return c.Before == revision })
}

// findBeforeFirstAttempt returns the oldest checkpoint that a revision has taken of its predecessor's data, or nil.
func (all checkpointList) findBeforeFirstAttempt(revision int) *stackCheckpoint {
	for _, c := range all {
		if c.Before == revision && c.Revision != revision {
			return c
		}
	}
	return nil
}

// findBeforeDamage returns the first checkpoint of newest's revision after which a failed deploy may have changed the
// data, or else newest, which may be nil.
func (all checkpointList) findBeforeDamage(newest *stackCheckpoint) *stackCheckpoint {
	for _, c := range all {
		if newest == nil || c.RevisionID != newest.RevisionID {
			continue
		}

		// A new image that was rolled back completely is not to blame for the damage of a later release that went live.
		wasUndone := c.deploy.WentBack && len(c.deploy.Stayed) == 0
		isAcquitted := c.deploy.LeftDataAlone || (!c.HasMigration && wasUndone && newest.deploy.WasLive)
		if c.MayPrecedeDamage() && !isAcquitted {
			return c
		}
	}
	return newest
}

// findOption returns the option that selects a checkpoint.
func (all checkpointList) findOption(c *stackCheckpoint) string {
	switch c {
	case all.findOfRevision(c.Revision):
		return fmt.Sprint("--to ", c.Revision)
	case all.findBeforeDeploy(c.Before):
		return fmt.Sprint("--before ", c.Before)
	}
	return "--to " + nameCheckpoint(c.ID)
}

// HasCheckpointOf reports whether a checkpoint has the data of a revision.
func HasCheckpointOf(snap *store.Snapshot, stack string, revision int) bool {
	return listCheckpoints(snap, stack).findOfRevision(revision) != nil
}

// DescribeCheckpoints returns [shoalapi.Stack.Checkpoints].
func (h *History) DescribeCheckpoints() (list []shoalapi.StackCheckpoint) {
	chosen, _ := h.findStepBack()
	for _, c := range h.checkpoints {
		shown := h.describeCheckpoint(c)
		shown.Option, shown.IsChosen = h.checkpoints.findOption(c), c == chosen
		list = append(list, shown)
	}
	return list
}

func (h *History) describeCheckpoint(c *stackCheckpoint) shoalapi.StackCheckpoint {
	shown := shoalapi.StackCheckpoint{Revision: c.Revision, Before: c.Before, HasMigration: c.HasMigration}
	shown.PrecedesFailure = c.PrecedesFailure
	if c.IsDefault {
		shown.EndsAt = c.AskedAt.Add(c.Keep)
	}

	for _, v := range c.volumes {
		report := v.CheckpointReport(c.ID)
		shown.At, shown.Took = cmp.Or(shown.At, report.At), max(shown.Took, report.Took)
		shown.Volumes = append(shown.Volumes, shoalapi.RestoredVolume{
			Name:   v.Name,
			Node:   homes.Hostname(h.snap, v.CheckpointNode(c.ID)),
			Source: cluster.SourceCheckpoint,
			At:     report.At,
			Size:   report.Size,
		})
	}
	return shown
}

// chooseCheckpoint returns the checkpoint that a request without a name selects.
func (h *History) chooseCheckpoint(r shoalapi.StackRestore) (*stackCheckpoint, error) {
	switch all := h.checkpoints; {
	case r.To != 0 && all.findOfRevision(r.To) == nil:
		cause := h.findDeletion(func(c cluster.DeletedCheckpoint) bool { return c.Revision == r.To })
		return nil, explain(fmt.Sprintf("revision %d of stack %s has no checkpoint", r.To, h.stack.ID), cause)
	case r.To != 0:
		return all.findOfRevision(r.To), nil
	case r.Before != 0 && all.findBeforeDeploy(r.Before) == nil:
		return nil, h.explainMissingCheckpoint(h.findOutcome(r.Before))
	case r.Before != 0:
		return all.findBeforeDeploy(r.Before), nil
	}
	return h.findStepBack()
}

// explainMissingCheckpoint says that a revision has no checkpoint from before it, and why, as far as that is known.
func (h *History) explainMissingCheckpoint(o cluster.Outcome) error {
	cause := cmp.Or(h.findDeletion(func(c cluster.DeletedCheckpoint) bool { return c.Before == o.Number }), o.NoCheckpoint)
	switch {
	case cause != "", o.ID == "":
	case o.Number == 1:
		cause = "It is the first revision"
	case describeRollback(o) != "":
		cause = "It is a " + describeRollback(o) + ", and only deploys take checkpoints"
	default:
		cause = "A deploy takes one only before a changed program or a migration.\n" +
			"A checkpoint lasts for a day, or as long as the label " + cluster.LabelCheckpoint + " says"
	}
	return explain(fmt.Sprintf("stack %s has no checkpoint from before revision %d", h.stack.ID, o.Number), cause)
}

// findDeletion says what has become of a checkpoint that matches and is gone before its time, or returns "".
func (h *History) findDeletion(matches func(cluster.DeletedCheckpoint) bool) string {
	for v, c := range h.snap.DeletedCheckpoints(h.stack.ID) {
		if matches(c) {
			return fmt.Sprintf("%s had one, but %s", v.Name, c.Cause)
		}
	}
	return ""
}

// explain returns an error that has its cause, which may be "", on a line of its own.
func explain(problem, cause string) error {
	if cause == "" {
		return errors.New(problem)
	}
	return fmt.Errorf("%s.\n%s", problem, cause)
}

// newCheckpointPoint returns the restore point of a checkpoint.
func (h *History) newCheckpointPoint(c *stackCheckpoint, r shoalapi.StackRestore) (*Point, error) {
	p, err := h.newPointOfCheckpointsCode(c)
	if err != nil {
		return nil, err
	}

	p.ID, p.Name, p.At = c.ID, nameCheckpoint(c.ID), c.volumes[0].CheckpointReport(c.ID).At
	for _, v := range c.volumes {
		// Scripts from before the default checkpoints still make a choice for these volumes.
		isDefault := slices.ContainsFunc(v.Checkpoints, func(own cluster.Checkpoint) bool {
			return own.ID == c.ID && own.IsDefault
		})
		if isDefault && hasChoiceFor(r, v) {
			continue
		}

		report := v.CheckpointReport(c.ID)
		p.notes = append(p.notes, describeMoveBack(h.snap, v, v.CheckpointNode(c.ID))...)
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

// newPointOfCheckpointsCode returns a restore point without volumes, with the code that a checkpoint's data gets.
func (h *History) newPointOfCheckpointsCode(c *stackCheckpoint) (*Point, error) {
	if c.isFormer {
		return h.newPointOfCode(cluster.SetAsideData{})
	}

	p, err := newLocalPoint(h.snap, c.RevisionID, h.stack.FindState(c.State))
	if err != nil {
		return nil, err
	}

	p.Before = findNextRevision(c.Revision, c.Before)
	p.notes = append(p.notes, h.checkpoints.describeAlternatives(c)...)
	return p, nil
}

// hasChoiceFor reports whether a request keeps a volume's data, or starts the volume empty.
func hasChoiceFor(r shoalapi.StackRestore, v *cluster.Volume) bool {
	return slices.Contains(r.Keep, v.Name) || slices.Contains(r.Empty, v.Name)
}

// describeAlternatives returns the plan's notes on the other checkpoints of c's revision.
func (all checkpointList) describeAlternatives(c *stackCheckpoint) (notes []string) {
	if first := all.findOfRevision(c.Revision); first.AskedAt.Before(c.AskedAt) {
		notes = append(notes, fmt.Sprintf("This checkpoint is from after revision %d was tried. "+
			"For the checkpoint from before that, use --to %d.", first.Before, c.Revision))
	}

	if newest := all.findNewest(func(o *stackCheckpoint) bool { return o.RevisionID == c.RevisionID }); newest != c {
		notes = append(notes, fmt.Sprintf("This checkpoint is from before revision %d failed. If that did no damage, "+
			"%s takes a newer one, and loses fewer writes.", c.Before, all.findOption(newest)))
	}
	return notes
}
