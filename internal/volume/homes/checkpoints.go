package homes

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// keptRevisions is the number of latest revisions whose labelled checkpoints stay at any age.
	keptRevisions = 2
	// A volume has at most this many checkpoints. Each keeps its revision, with the images.
	maxLabelledCheckpoints = 20
	maxDefaultCheckpoints  = 8
)

// FindNewestCheckpoints returns the IDs of the checkpoints of the latest revisions. all has the oldest first.
func FindNewestCheckpoints(all []cluster.Checkpoint) map[string]bool {
	found := map[string]bool{}
	var revisions []string
	for _, newest := range slices.Backward(all) {
		if len(revisions) == keptRevisions || slices.Contains(revisions, newest.RevisionID) {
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

// ListEvicted returns the checkpoints of a volume that have to make room for another. Nobody knows which release did
// the damage, so the oldest checkpoint and those of the latest revisions stay, and the ones after the oldest go first.
func ListEvicted(v *cluster.Volume, isDefault bool) (evicted []cluster.Checkpoint) {
	limit := maxLabelledCheckpoints
	if isDefault {
		limit = maxDefaultCheckpoints
	}

	// A default checkpoint never takes the place of a labelled one.
	all := slices.DeleteFunc(slices.Clone(v.Checkpoints), func(c cluster.Checkpoint) bool {
		return !c.IsTaken || (isDefault && !c.IsDefault)
	})

	newest := FindNewestCheckpoints(all)
	for i, c := range all {
		if len(all)-len(evicted) >= limit && i > 0 && !newest[c.ID] {
			evicted = append(evicted, c)
		}
	}
	return evicted
}
