package keeper

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/onefs"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// Whatever a node has of a volume besides its present data is a version of it. [Keeper.deleteVersion] is the only
// function that deletes one, and TestOnlyOneFunctionDeletesVersions keeps it so.
//
//	version                                               retention           expires
//	set aside by a restore, a failover or a rollback      keptForGood
//	set aside after tasks without any connection          keptUntilExpiry     after a day, or with the next such data
//	handed over in a move                                 keptUntilExpiry     after a day in which the volume was not lost
//	labelled checkpoint                                   keptUntilExpiry     when the record no longer lists it
//	default checkpoint                                    keptUnlessDiskFull  when the record no longer lists it
//	replica                                               keptUntilExpiry     a day after the node's part has ended
//	start copy, unfinished copy, copy for a backup        notKept

// retention says when Shoal may delete a version without a user's word.
type retention int

const (
	keptForGood retention = iota // it may hold writes that exist nowhere else
	keptUntilExpiry
	keptUnlessDiskFull // until its expiry too
	notKept
)

// dataVersion is the record of a version, as gathered from the cluster state and the node's disk.
type dataVersion struct {
	retention       retention
	isExpired       bool
	isBeingRestored bool

	// A version is either a copy in copyDir, with further folders that are of no use without it, or a volume.
	copyDir   string
	otherDirs []string
	aside     volume.Info
	// reuseAt, if set, is an empty directory that gets the files of aside.
	reuseAt string
}

// occasion is why a deletion is considered.
type occasion int

const (
	tidyingUp occasion = iota
	diskIsFull
)

var errVersionKept = errors.New("the data may still be needed")

func (v dataVersion) mayBeDeleted(why occasion) bool {
	switch {
	case v.retention == keptForGood, v.isBeingRestored:
		return false
	case v.retention == keptUnlessDiskFull && why == diskIsFull:
		return true
	}
	return v.retention == notKept || v.isExpired
}

// deleteVersion deletes a version if its record allows that, and otherwise returns errVersionKept. It never crosses a
// mount.
func (k *Keeper) deleteVersion(v dataVersion, why occasion) error {
	if !v.mayBeDeleted(why) {
		return errVersionKept
	}
	if v.aside.Name != "" {
		return k.store.Discard(v.aside, v.reuseAt)
	}

	// The rename comes first, so that half of a copy never passes for the whole.
	gone := v.copyDir + durable.TempSuffix
	if err := onefs.RemoveAll(gone); err != nil {
		return err
	}
	if err := durable.Rename(v.copyDir, gone); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	for _, dir := range append([]string{gone}, v.otherDirs...) {
		if err := onefs.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

// describeCheckpoint returns the record of what the node has of a checkpoint or a start copy.
func (s *volumeState) describeCheckpoint(id string) dataVersion {
	own, record := s.checkpointState(id), s.keeper.latestRecords()[s.id]
	v := dataVersion{retention: keptUntilExpiry, copyDir: own.copyDir(), otherDirs: []string{own.dir}}

	i := slices.IndexFunc(record.Checkpoints, func(c cluster.Checkpoint) bool { return c.ID == id })
	if i < 0 {
		v.isExpired = true
		return v
	}

	switch c := record.Checkpoints[i]; {
	case !c.IsTaken, c.Node != s.keeper.cfg.NodeID: // no deploy has announced this copy
		v.retention = notKept
		return v
	case c.IsDefault:
		v.retention = keptUnlessDiskFull
	}

	v.isBeingRestored = record.Moving != nil && record.Moving.Checkpoint == id
	return v
}

// describeCopy returns the record of the state's copy, which must be locked.
func (s *volumeState) describeCopy() dataVersion {
	record, version := s.keeper.latestRecords()[s.id], treecopy.ReadVersion(s.copyDir())
	n, _ := s.readNotes() // without notes, no epoch counts as begun
	v := dataVersion{retention: notKept, copyDir: s.copyDir()}

	switch isHome := record.Home == s.keeper.cfg.NodeID; {
	case version == nil:
	case isHome && version.Next == record.Epoch && n.Held != record.Epoch: // it has yet to become the volume
		v.retention = keptForGood
	case !isHome && version.Epoch != 0:
		v.retention = keptUntilExpiry
	}
	return v
}

// describeLeftovers returns the record of the copy and the checkpoints of a volume in which the node has no part. A
// note that the data has left stays.
func (s *volumeState) describeLeftovers(isExpired bool) dataVersion {
	v := dataVersion{
		retention: keptUntilExpiry,
		isExpired: isExpired,
		copyDir:   s.copyDir(),
		otherDirs: []string{s.dir},
	}
	if n, _ := s.readNotes(); n.Left != 0 {
		v.otherDirs = []string{filepath.Join(s.dir, checkpointsDirName), s.asideState().dir, s.indexDir()}
	}
	return v
}

// deleteCheckpoint deletes a checkpoint that has expired, or that no deploy has announced. It leaves any other.
func (s *volumeState) deleteCheckpoint(id string) {
	err := s.keeper.deleteVersion(s.describeCheckpoint(id), tidyingUp)
	if err != nil && !errors.Is(err, errVersionKept) {
		s.log.Warn("cannot delete a checkpoint", "error", err)
	}
}

// removeCopy deletes the locked copy, unless it is a replica or the volume's next data.
func (s *volumeState) removeCopy() error {
	s.copy = nil
	return s.keeper.deleteVersion(s.describeCopy(), tidyingUp)
}

// removeRestoreDir deletes what has been fetched of a backup, and has not become the copy.
func (s *volumeState) removeRestoreDir() error {
	unfinished := dataVersion{retention: notKept, copyDir: filepath.Join(s.dir, restoreDirName)}
	return s.keeper.deleteVersion(unfinished, tidyingUp)
}

// removeScratch deletes indexes or the reserve, which hold no data.
func removeScratch(path string) error { return onefs.RemoveAll(path) }
