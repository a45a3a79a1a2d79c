package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/volume/restic"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	// maxRestores bounds the memory and the logins of a node that gets all volumes of a lost swarm.
	maxRestores    = 3
	restoreTimeout = 7 * 24 * time.Hour
	// settingsTimeout limits the search for a backup's receipt, which takes longer the more backups a place has.
	settingsTimeout = 2 * time.Minute
)

// restoreCopy fills the locked copy from a backup. A copy of the home's data stays until that has succeeded.
func (t *moveTarget) restoreCopy(ctx context.Context, backup cluster.BackupRef) error {
	if err := t.keeper.restoring.lock(ctx); err != nil {
		return err
	}
	defer t.keeper.restoring.unlock()

	repo, err := t.keeper.openRepository(t.orders.ID, backup.Place, "")
	if err != nil {
		return err
	}
	defer repo.Close()

	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()

	if err := t.restoreSettings(ctx, backup); err != nil {
		return err
	}

	return t.state.withRestoreDir(func(restored string) error {
		_ = t.state.prepareQuota(restored) // see installCopy

		err := repo.Restore(ctx, backup.ID, restored, restic.RestoreOptions{Disk: restoreDisk{t.state}, NoLock: true})
		if _, ok := errors.AsType[*restic.RoomError](err); ok {
			return fmt.Errorf(`the node's disk would be fuller than "disk-full" in its daemon.json allows: %w`, err)
		}
		if err != nil {
			return err
		}

		// Without an epoch, it never passes for a copy of the home's data.
		version := t.orders.finalVersion(treecopy.Version{})
		return t.state.copy.Replace(version, func(dir string) error { return durable.Rename(restored, dir) })
	})
}

// restoreDisk is the disk of a volume, as a restore sees it. A reservation lasts until the room is released.
type restoreDisk struct{ state *volumeState }

func (d restoreDisk) Reserve(bytes int64) bool { return d.state.reserveRoom(bytes) }
func (d restoreDisk) IsFull() bool             { return d.state.room() <= 0 }

// restoreSettings notes the labels and the quota for a restored volume: the present ones, or else the backup's.
func (t *moveTarget) restoreSettings(ctx context.Context, backup cluster.BackupRef) error {
	t.state.settingsUnread.Store(false)
	if local, err := t.keeper.findStamped(t.orders); err == nil {
		return t.state.saveSettings(local.Settings)
	}

	repo, err := t.keeper.openRepository(t.orders.ID, backup.Place, t.keeper.cacheDir())
	if err != nil {
		return err
	}
	defer repo.Close()

	ctx, cancel := context.WithTimeout(ctx, settingsTimeout)
	defer cancel()

	var saved volume.Settings
	if err := repo.ReadSettings(ctx, backup.ID, &saved); err != nil { // the data matters more
		t.state.log.Warn("cannot read the labels and the size limit of a backup", "error", err)
		t.state.settingsUnread.Store(true)
		return nil
	}

	saved.Mark = "" // what a person restores does not end with a preview
	return t.state.saveSettings(saved)
}

// withRestoreDir calls use with an empty directory for a restored backup, and then removes whatever is left of it.
func (s *volumeState) withRestoreDir(use func(dir string) error) error {
	if err := s.removeRestoreDir(); err != nil {
		return err
	}

	dir := filepath.Join(s.dir, restoreDirName, restic.DataDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer s.removeRestoreDir()

	return use(dir)
}

// restoreCheckpoint fills the locked copy from a checkpoint. The checkpoint stays, so that a restore can be repeated.
func (t *moveTarget) restoreCheckpoint(ctx context.Context, id string) error {
	t.state.hadNoConnection.Store(t.keeper.isStartCopy(id))

	version, source := t.state.readCheckpoint(id), t.state.checkpointSource(id, t.ownIndexDir())
	if _, err := os.Lstat(source.Dir); version == nil || err != nil {
		return errCheckpointGone
	}
	if err := t.copyFrom(ctx, source, version.Size); err != nil {
		return err
	}

	// The disk budget may have begun to delete it just before the restore.
	if t.state.readCheckpoint(id) == nil {
		return errCheckpointGone
	}
	return t.state.copy.Commit(t.orders.finalVersion(treecopy.Version{}))
}

// restoreAside fills the locked copy from the data of an earlier epoch, which stays.
func (t *moveTarget) restoreAside(ctx context.Context, epoch uint64) error {
	all := t.keeper.aside.list(t.orders.ID)
	i := slices.IndexFunc(all, func(v volume.Info) bool { return v.Epoch == epoch })
	if i < 0 {
		return fmt.Errorf("the node no longer has the data that was set aside as %s@%d", t.orders.Name, epoch)
	}
	if name := t.keeper.findRunning(ctx, all[i], false); name != "" {
		return fmt.Errorf("container %s uses %s: stop it first", name, all[i].Name)
	}

	unpin, err := t.keeper.store.Pin(all[i], "a restore")
	if err != nil {
		return err
	}
	defer unpin()

	size, err := t.state.measureSource(ctx, all[i].Dir)
	if err != nil {
		return err
	}

	source := treecopy.Source{Dir: all[i].Dir, IndexDir: t.ownIndexDir(), Still: true}
	if err := t.copyFrom(ctx, source, size); err != nil {
		return err
	}
	return t.state.copy.Commit(t.orders.finalVersion(treecopy.Version{}))
}

func (t *moveTarget) ownIndexDir() string { return filepath.Join(t.state.indexDir(), t.orders.Node) }

// copyFrom replaces the files of the locked copy with those of a source on this node.
func (t *moveTarget) copyFrom(ctx context.Context, source treecopy.Source, size int64) error {
	if err := t.clearCopy(); err != nil {
		return err
	}
	if err := t.state.checkRoomFor(ctx, size); err != nil {
		return explainLackOfRoom(err)
	}
	defer removeScratch(source.IndexDir)

	_, err := t.state.pullLocally(ctx, source)
	return explainLackOfRoom(err)
}

// restoreNothing makes the locked copy a volume without files.
func (t *moveTarget) restoreNothing() error {
	if err := t.clearCopy(); err != nil {
		return err
	}
	return t.state.copy.Adopt(t.orders.finalVersion(treecopy.Version{}))
}

// clearCopy empties the locked copy, and gives it the labels and the quota of the home's volume.
func (t *moveTarget) clearCopy() error {
	if local, err := t.keeper.findStamped(t.orders); err == nil {
		if err := t.state.saveSettings(local.Settings); err != nil {
			return err
		}
	}

	err := t.state.copy.Replace(treecopy.Version{}, func(dir string) error {
		_ = t.state.prepareQuota(dir) // see installCopy
		return os.Chmod(dir, 0o755)   // as in a new volume
	})
	if err != nil {
		return err
	}
	return t.state.copy.Invalidate()
}

// discardFailedRestore deletes the data that a stack's restore had fetched before it failed.
func (h *volumeHome) discardFailedRestore(ctx context.Context) {
	record := h.keeper.latestRecords()[h.orders.ID]
	last := record.LastMove
	if h.orders.Moving != nil || last == nil || last.Stack == "" || last.Err == "" {
		return
	}
	if h.state.lockCopy(ctx) != nil {
		return
	}
	defer h.state.unlockCopy(h.orders)

	if v := h.state.copy.Version; v != nil && v.Move != "" && v.Move != last.ID {
		return // it is another move's
	}
	if err := h.state.removeCopy(); err != nil {
		h.state.log.Warn("cannot delete the data of a failed restore", "error", err)
	}
}
