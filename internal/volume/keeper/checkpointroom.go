package keeper

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/lib/text"
)

// maxDefaultCopy is the most that a default checkpoint copies on one node.
const maxDefaultCopy = 1_000_000_000

var errReclaimed = errors.New("its node has deleted it to free disk space")

// makeRoomForDefaults returns an error unless the default checkpoints among the copies are cheap. It deletes older
// default checkpoints that would exceed their share of the disk, but nothing else.
func (k *Keeper) makeRoomForDefaults(copies []*checkpointCopy) error {
	var need diskbudget.Amount
	var whole int64
	for _, c := range copies {
		if c.part.IsDefault {
			need.Bytes, need.Inodes, whole = need.Bytes+c.need, need.Inodes+c.files, whole+c.size
		}
	}
	if !slices.ContainsFunc(copies, func(c *checkpointCopy) bool { return c.part.IsDefault }) {
		return nil
	}

	disk, err := diskbudget.Measure(k.store.CopiesDir())
	if err != nil {
		return err
	}

	// The disk budget would reclaim a checkpoint at once that leaves no headroom.
	shares, withHeadroom := diskbudget.SharesOf(disk.Size), diskbudget.ForCopy(need)
	withHeadroom.Bytes += shares.Headroom
	switch {
	case need.Bytes > maxDefaultCopy:
		return fmt.Errorf("it would copy %s, and the limit without a label is %s",
			text.Size(need.Bytes), text.Size(maxDefaultCopy))
	case whole > shares.Checkpoints:
		return fmt.Errorf("it would take %s, which is more than a tenth of the disk", text.Size(whole))
	case !disk.Room(k.cfg.FullPercent).Covers(withHeadroom):
		return errors.New("the disk is nearly full")
	}

	k.ReclaimCheckpoints(func() bool { return k.sumDefaultCheckpoints()+need.Bytes <= shares.Checkpoints })
	return nil
}

// listDefaultCheckpoints returns the default checkpoints that the node has, oldest first.
func (k *Keeper) listDefaultCheckpoints() (list []wantedCheckpoint) {
	wanted, _, _ := k.listWantedCheckpoints()
	for _, parts := range wanted {
		for _, c := range parts {
			if c.IsDefault && c.IsTaken && c.volume.readCheckpoint(c.ID) != nil {
				list = append(list, c)
			}
		}
	}

	slices.SortFunc(list, func(a, b wantedCheckpoint) int {
		return cmp.Or(a.AskedAt.Compare(b.AskedAt), cmp.Compare(a.ID, b.ID))
	})
	return list
}

// sumDefaultCheckpoints returns their bytes. A file counts once, however many of them share it.
func (k *Keeper) sumDefaultCheckpoints() (total int64) {
	hasEarlier := map[*volumeState]bool{}
	for _, c := range k.listDefaultCheckpoints() {
		version := c.volume.readCheckpoint(c.ID)
		if version == nil { // it was deleted this moment
			continue
		}

		total += version.Size
		if hasEarlier[c.volume] {
			total -= version.Shared
		}
		hasEarlier[c.volume] = true
	}
	return total
}

// ReclaimCheckpoints deletes default checkpoints, oldest first, until enough reports true. It spares those that a
// restore is reading.
func (k *Keeper) ReclaimCheckpoints(enough func() bool) {
	isBeingRestored := map[string]bool{}
	for _, v := range k.latestRecords() {
		if v.Moving != nil {
			isBeingRestored[v.Moving.Checkpoint] = true
		}
	}

	lastID := ""
	for _, c := range k.listDefaultCheckpoints() {
		if isBeingRestored[c.ID] {
			continue
		}
		if c.ID != lastID && enough() { // some volumes of a checkpoint are of little use without the others
			return
		}

		lastID = c.ID
		c.volume.log.Warn("deleting a checkpoint to free disk space", "revision", c.Revision)
		c.volume.deleteCheckpoint(c.ID)
		c.volume.reportCheckpoint(cluster.CheckpointReport{ID: c.ID, Err: errorText(errReclaimed)})
	}
}
