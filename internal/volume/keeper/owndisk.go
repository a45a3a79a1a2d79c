package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// A move ends with two renames, which would take a volume off a disk that a user has mounted for it. If the target has
// such a disk, it copies instead:
//
//  1. While the tasks run, it copies the disk's files to the system disk, and marks its final copy as meant for the
//     disk. What lacks room or cannot be read fails here, and ends the move.
//  2. In the new epoch, it closes the volume, completes that copy, and makes it the data that is set aside. Then it
//     notes in the final copy which disk it has saved.
//  3. It makes the disk's files equal to the final copy, and stamps the volume with the new epoch.
//
// Until that stamp no container starts, and a crash repeats the step. Both versions are whole on the system disk
// before the first file on the user's disk changes.

// asideState returns the state whose copy becomes the data that is set aside.
func (s *volumeState) asideState() *volumeState { return s.stateIn(asideDirName) }

// judgeOwnDisk reports whether the volume's next data belongs on a disk that a user has mounted for it on this node.
// It returns an error if there is such a disk, and the data cannot go there.
func (k *Keeper) judgeOwnDisk(o orders) (isUsed bool, _ error) {
	disk, err := k.store.FindOwnDisk(o.Name)
	if err != nil || disk.Path == "" {
		return false, err
	}
	if disk.IsInsideData {
		return false, fmt.Errorf("volume %s has a mount inside its data (%s), which Shoal can neither copy nor replace: "+
			"unmount it, and try again. Keep its files, because the data that is then set aside lacks them", o.Name, disk.Path)
	}

	// A link to a disk that has died must not block a restore.
	_, dataErr := k.findData(o)
	dir, err := k.store.DescribeDataDir(o.Name)
	if disk.IsLink && (dir.ID == "" || errors.Is(dataErr, errVanished)) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	// Only a user's restore replaces files on the disk, and only those of this volume.
	isRestore := o.isHome() && o.Moving != nil
	if isRestore {
		record := k.latestRecords()[o.ID]
		_, isStartCopy := record.FindStartCopy(o.Moving.Checkpoint)
		isRestore = !isStartCopy
	}
	if dir.HasFiles && !isRestore {
		return false, refuseOwnDisk(o.Name, disk)
	}
	return true, nil
}

func refuseOwnDisk(name string, disk volume.OwnDisk) error {
	return fmt.Errorf("the target has a disk of its own for volume %s (%s), with files that Shoal does not overwrite: "+
		"move them elsewhere, or unmount the disk", name, disk.Path)
}

// prepareOwnDisk does step 1 for the locked and settled copy, if the target has a disk for the volume.
func (t *moveTarget) prepareOwnDisk(ctx context.Context) error {
	isUsed, err := t.keeper.judgeOwnDisk(t.orders)
	if err == nil && isUsed {
		err = t.copyOwnDiskAhead(ctx)
	}
	if err != nil || !t.puller.hasFinalCopy() {
		return err
	}

	v := *t.state.copy.Version
	if v.IsForOwnDisk == isUsed && v.SavedDisk == "" {
		return nil
	}

	v.IsForOwnDisk, v.SavedDisk = isUsed, ""
	return t.state.copy.Relabel(v)
}

// copyOwnDiskAhead checks that the locked copy fits on the user's disk, and copies the files that it is to replace.
func (t *moveTarget) copyOwnDiskAhead(ctx context.Context) error {
	dir, err := t.keeper.store.DescribeDataDir(t.orders.Name)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir.Path, 0o755); err != nil { // a new disk at the volume's folder lacks it
		return err
	}
	if err := unix.Access(dir.Path, unix.W_OK); err != nil {
		return fmt.Errorf("cannot write to %s: %w", dir.Path, err)
	}

	aside := t.state.asideState()
	present, presentErr := aside.measureSource(ctx, dir.Path)
	next, nextErr := treecopy.Size(ctx, t.state.copy.Dir())
	disk, diskErr := diskbudget.Measure(dir.Path)
	if err := errors.Join(presentErr, nextErr, diskErr); err != nil {
		return err
	}
	if room := present + disk.Free.Bytes; next > room {
		return fmt.Errorf("the data takes %s, but the disk at %s holds only %s", text.Size(next), dir.Path, text.Size(room))
	}

	if err := aside.lockCopy(ctx); err != nil {
		return err
	}
	defer aside.unlockCopy(t.orders)

	t.state.releaseRoom() // its copy is complete
	err = aside.checkRoomFor(ctx, present)
	if err == nil {
		_, err = aside.pullLocally(ctx, treecopy.Source{Dir: dir.Path, IndexDir: aside.indexDir()})
	}
	if err != nil {
		return fmt.Errorf("cannot set the files in %s aside: %w", dir.Path, explainLackOfRoom(err))
	}
	return nil
}

// awaitsOwnDisk reports whether the node is the home, and its copy has the data of this epoch for a user's disk.
func (s *volumeState) awaitsOwnDisk(o orders) bool {
	v := treecopy.ReadVersion(s.copyDir())
	return o.isHome() && v != nil && v.IsForOwnDisk && v.Next == o.Epoch
}

// installOnOwnDisk does steps 2 and 3.
func (h *volumeHome) installOnOwnDisk(ctx context.Context, settings volume.Settings, stamp volume.Stamp) error {
	store, name := h.keeper.store, h.orders.Name
	switch disk, err := store.FindOwnDisk(name); {
	case err != nil:
		return err
	case disk.Path == "":
		return missingDiskError{fmt.Errorf("the data of volume %s is waiting for its disk: mount it", name)}
	}

	if err := h.state.lockCopy(ctx); err != nil {
		return err
	}
	defer h.state.unlockCopy(h.orders)

	if !h.state.awaitsOwnDisk(h.orders) { // another restore has begun
		return errNotReady
	}
	if err := h.state.copy.Settle(ctx); err != nil {
		return err
	}

	local, err := h.closeOwnDisk(ctx, settings)
	if err != nil {
		return err
	}
	if err := h.setOwnDiskAside(ctx, local); err != nil {
		return err
	}
	if err := h.refillOwnDisk(ctx, local.Dir); err != nil {
		return err
	}

	// The disk may be a new one. It is noted before the stamp, so that a boot without it starts no container.
	if err := store.ForgetDisk(local); err != nil {
		return err
	}
	if err := store.CheckDisk(volume.Info{Name: name, Stamp: stamp}); err != nil {
		return err
	}
	return h.keeper.restamp(ctx, local, stamp)
}

// closeOwnDisk returns the volume on the user's disk, once no container has it mounted or can mount it.
func (h *volumeHome) closeOwnDisk(ctx context.Context, settings volume.Settings) (volume.Info, error) {
	store := h.keeper.store
	if other, _ := store.Describe(h.orders.Name); other.Name == "" {
		settings.Quota = "" // the disk's size is the limit
		if err := store.InstallInPlace(h.orders.Name, settings, volume.Stamp{ID: h.orders.ID, Closed: true}); err != nil {
			return other, err
		}
	}

	local, err := store.Describe(h.orders.Name)
	if err != nil {
		return local, err
	}

	closed := local.Stamp
	closed.ID, closed.Closed = cmp.Or(closed.ID, h.orders.ID), true
	if err := store.SetStamp(local, closed); err != nil {
		return local, err
	}

	local.Stamp = closed
	return local, h.checkIdle(ctx, local)
}

// setOwnDiskAside copies the files of the closed volume to NAME@EPOCH, unless the locked copy says that this is done.
// There is no way back from here, so only a disk that is really full stops it.
func (h *volumeHome) setOwnDiskAside(ctx context.Context, local volume.Info) error {
	final := *h.state.copy.Version
	dir, err := h.keeper.store.DescribeDataDir(local.Name)
	if err != nil || (dir.ID != "" && dir.ID == final.SavedDisk) {
		return err
	}

	aside := h.state.asideState()
	if err := aside.openCopy(); err != nil {
		return err
	}

	source := treecopy.Source{Dir: dir.Path, IndexDir: aside.indexDir(), Still: true}
	if _, err := pullThroughPipe(ctx, aside.copy, source, nil); err != nil {
		return fmt.Errorf("cannot set the files in %s aside: %w", dir.Path, err)
	}

	name, err := h.keeper.aside.install(aside.copyDir(), local)
	if err != nil {
		return err
	}

	h.state.log.Info("copied the files of the volume's own disk aside", "as", name)
	final.SavedDisk = dir.ID
	return h.state.copy.Relabel(final)
}

// refillOwnDisk makes the files in dir equal to those of the locked copy. It writes only the blocks that differ.
func (h *volumeHome) refillOwnDisk(ctx context.Context, dir string) error {
	scratch := h.state.asideState()
	fillFrom := func(tree string) error {
		disk, err := treecopy.OpenCopyAt(scratch.dir, dir)
		if err == nil {
			source := treecopy.Source{Dir: tree, IndexDir: scratch.indexDir(), Still: true}
			_, err = pullThroughPipe(ctx, disk, source, nil)
		}
		return err
	}

	err := fillFrom(h.state.copy.Dir())
	if !isFull(err) {
		return err
	}

	// One file has grown before another has shrunk. The data is known to fit on the empty disk.
	empty := filepath.Join(scratch.dir, "empty")
	if err := os.MkdirAll(empty, 0o700); err != nil {
		return err
	}
	if err := fillFrom(empty); err != nil {
		return err
	}
	return fillFrom(h.state.copy.Dir())
}

// discardOwnDiskCopies deletes what a finished or failed move to a user's disk has left on the system disk. The home
// must have its data.
func (h *volumeHome) discardOwnDiskCopies(ctx context.Context) {
	var err error
	if h.state.awaitsOwnDisk(h.orders) && h.state.lockCopy(ctx) == nil {
		err = h.state.removeCopy()
		h.state.unlockCopy(h.orders)
	}

	aside := h.state.asideState()
	if _, statErr := os.Lstat(aside.dir); statErr == nil && !h.orders.isTarget() {
		unfinished := dataVersion{retention: notKept, copyDir: aside.copyDir(), otherDirs: []string{aside.dir}}
		err = errors.Join(err, h.keeper.deleteVersion(unfinished, tidyingUp))
	}

	if err != nil {
		h.state.log.Warn("cannot delete a temporary copy of the volume", "error", err)
	}
}
