package homes

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// keptRevisions is the number of latest revisions whose labelled checkpoints stay at any age.
	keptRevisions = 2
	// A volume has at most this many checkpoints. Each keeps its revision, with the images.
	maxLabelledCheckpoints = 20
	maxDefaultCheckpoints  = 8
	// maxDeletedCheckpoints keeps a pipeline that deploys all day from swelling the volume's record.
	maxDeletedCheckpoints = 40
)

// MaxDefaultCopy is the most bytes that a default checkpoint copies on one node.
const MaxDefaultCopy = 1_000_000_000

// FindNewestCheckpoints returns the IDs of the checkpoints of the latest revisions. all has the oldest first. Those
// for changed settings do not count, or two changes of a variable would displace the checkpoint of the last release.
func FindNewestCheckpoints(all []cluster.Checkpoint) map[string]bool {
	found := map[string]bool{}
	var revisions []string
	for _, newest := range slices.Backward(all) {
		if newest.IsForSettings || len(revisions) == keptRevisions || slices.Contains(revisions, newest.RevisionID) {
			continue
		}

		revisions = append(revisions, newest.RevisionID)
		found[newest.ID] = true

		// Later checkpoints of the revision may hold what a failed deploy has left.
		precedesDamage := func(c cluster.Checkpoint) bool {
			return c.RevisionID == newest.RevisionID && c.MayPrecedeDamage()
		}
		if i := slices.IndexFunc(all, precedesDamage); i >= 0 {
			found[all[i].ID] = true
		}
	}
	return found
}

// ListEvicted returns the checkpoints of a volume that have to go at the limit of their number. Nobody knows which
// release did the damage, so the oldest checkpoint and those of the latest revisions stay. Those for changed settings
// go first, and then the ones after the oldest.
func ListEvicted(v *cluster.Volume, isDefault bool) []cluster.Checkpoint {
	// A default checkpoint never takes the place of a labelled one.
	all := slices.DeleteFunc(slices.Clone(v.Checkpoints), func(c cluster.Checkpoint) bool {
		isGone := v.CheckpointReport(c.ID).Err != ""
		return !c.IsTaken || isGone || (isDefault && !c.IsDefault)
	})

	excess := len(all) + 1 - limitCheckpoints(isDefault)
	if excess <= 0 {
		return nil
	}

	newest := FindNewestCheckpoints(all)
	var forSettings, others []cluster.Checkpoint
	for _, c := range all[1:] {
		switch {
		case newest[c.ID]:
		case c.IsForSettings:
			forSettings = append(forSettings, c)
		default:
			others = append(others, c)
		}
	}

	candidates := slices.Concat(forSettings, others)
	return candidates[:min(excess, len(candidates))]
}

func limitCheckpoints(isDefault bool) int {
	if isDefault {
		return maxDefaultCheckpoints
	}
	return maxLabelledCheckpoints
}

// EvictCheckpoints takes the result of [ListEvicted] out of the record v, before a new checkpoint counts as taken.
func EvictCheckpoints(snap *store.Snapshot, v *cluster.Volume, isDefault bool) {
	cause := fmt.Sprintf("a deploy has deleted it at the limit of %d checkpoints", limitCheckpoints(isDefault))
	for _, c := range ListEvicted(v, isDefault) {
		DeleteCheckpointEarly(snap, v, c, cause)
	}
}

// DeleteCheckpointEarly takes a checkpoint out of the record v before its time, upon which its node deletes it. The
// record keeps the cause for the stack's history.
func DeleteCheckpointEarly(snap *store.Snapshot, v *cluster.Volume, c cluster.Checkpoint, cause string) {
	v.Checkpoints = slices.DeleteFunc(v.Checkpoints, func(other cluster.Checkpoint) bool { return other.ID == c.ID })
	all := append(v.DeletedCheckpoints, c.AsDeleted(cause))
	v.DeletedCheckpoints = all[max(0, len(all)-maxDeletedCheckpoints):]
}

// isTooLargeForDefault reports whether a volume's next checkpoint is known to copy more than a default one may.
func isTooLargeForDefault(v *cluster.Volume) bool {
	// A further checkpoint copies only the changed files, of which the managers know nothing.
	hasEarlier := slices.ContainsFunc(v.Checkpoints, func(c cluster.Checkpoint) bool {
		return c.Node == v.Home && v.CheckpointReport(c.ID).IsComplete()
	})
	return v.HomeReport().Size > MaxDefaultCopy && !hasEarlier
}

// ForeseeNoCheckpoint returns why a volume's node is going to refuse a default checkpoint, or "" if its reports show no
// reason. The reports may be old, so this is for a plan, and the node is asked in any case.
func ForeseeNoCheckpoint(snap *store.Snapshot, v *cluster.Volume) string {
	home, isMember := snap.Node(v.Home)
	switch size := v.HomeReport().Size; {
	case !isMember || IsLost(snap, v):
		return "its node is down, or has lost the volume"
	case home.DiskFull > 0:
		return "the disk of " + Hostname(snap, v.Home) + " is nearly full"
	case isTooLargeForDefault(v):
		return fmt.Sprintf("it had %s when last measured, and the limit without a label is %s",
			text.Size(size), text.Size(MaxDefaultCopy))
	}
	return ""
}
