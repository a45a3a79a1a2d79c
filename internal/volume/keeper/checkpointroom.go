package keeper

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

var errReclaimed = errors.New("its node has deleted it to free disk space")

// checkCostOfDefaults returns an error unless the default checkpoints among the copies are cheap, and can be kept. No
// earlier checkpoint makes room for them.
func (k *Keeper) checkCostOfDefaults(copies []*checkpointCopy) error {
	var need, whole diskbudget.Amount
	for _, c := range copies {
		if c.part.IsDefault {
			need.Bytes, need.Inodes = need.Bytes+c.need, need.Inodes+c.files
			whole.Bytes, whole.Inodes = whole.Bytes+c.size, whole.Inodes+c.files
		}
	}
	if !slices.ContainsFunc(copies, func(c *checkpointCopy) bool { return c.part.IsDefault }) {
		return nil
	}

	disk, err := diskbudget.Measure(k.store.CopiesDir())
	if err != nil {
		return err
	}

	// Since checkpoints do not give way, they must leave room for going back or for the next backup, and for builds.
	shares, room := diskbudget.SharesOf(disk.Size), diskbudget.ForCopy(need)
	restore, backup := diskbudget.ForCopy(whole), k.NextBackupRoom()
	room.Bytes += max(restore.Bytes, backup.Bytes) + shares.Headroom
	room.Inodes += max(restore.Inodes, backup.Inodes)

	switch {
	case need.Bytes > homes.MaxDefaultCopy:
		return fmt.Errorf("it would copy %s, and the limit without a label is %s",
			text.Size(need.Bytes), text.Size(homes.MaxDefaultCopy))
	case whole.Bytes > shares.Checkpoint:
		return fmt.Errorf("it would take %s, which is more than a tenth of the disk", text.Size(whole.Bytes))
	case !disk.Room(k.cfg.FullPercent).Covers(room):
		return errors.New("the disk would have too little room left for a restore or a backup")
	}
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

// ReclaimCheckpoints deletes default checkpoints, oldest first, until enough reports true. Only a disk that is about to
// be full justifies that.
func (k *Keeper) ReclaimCheckpoints(enough func() bool) {
	lastID := ""
	for _, c := range k.listDefaultCheckpoints() {
		if c.ID != lastID && enough() { // some volumes of a checkpoint are of little use without the others
			return
		}
		lastID = c.ID

		err := k.deleteVersion(c.volume.describeCheckpoint(c.ID), diskIsFull)
		if err != nil && !errors.Is(err, errVersionKept) {
			c.volume.log.Warn("cannot delete a checkpoint", "error", err)
		}
		if c.volume.readCheckpoint(c.ID) == nil {
			c.volume.log.Warn("deleted a checkpoint to free disk space", "revision", c.Revision)
			c.volume.reportCheckpoint(cluster.CheckpointReport{ID: c.ID, Err: errorText(errReclaimed)})
		}
	}
}
