package keeper

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"time"

	"shoal.dev/shoal/internal/engine/volume"
)

const sweepInterval = time.Hour

// Release lifts the limits that a swarm has put on the engine's volumes, after the node has left it.
func Release(ctx context.Context, e Engine) error {
	return New(Config{Engine: e}).releaseOthers(ctx, nil)
}

// releaseOthers lifts the limits on volumes whose records are gone. They keep their ID and epoch, which matter again
// if a backup of the swarm brings the record back.
func (k *Keeper) releaseOthers(ctx context.Context, assigned map[string]*volumeState) error {
	var errs []error
	for _, v := range k.store.Stamped() {
		if assigned[v.ID] == nil && !v.Aside() {
			errs = append(errs, k.restamp(ctx, v, volume.Stamp{ID: v.ID, Epoch: v.Epoch}))
		}
	}

	return errors.Join(errs...)
}

// sweep removes the copies and indexes of volumes in which the node has had no part for keepTime. It records in unused
// since when that is so.
func (k *Keeper) sweep(assigned map[string]*volumeState, unused map[string]time.Time) error {
	maps.DeleteFunc(unused, func(id string, _ time.Time) bool { return assigned[id] != nil })

	var errs []error
	dirs, _ := os.ReadDir(k.store.CopiesDir()) // most nodes have none
	for _, d := range dirs {
		switch id := d.Name(); {
		case assigned[id] != nil, id == cacheDirName && len(assigned) > 0:
		case unused[id].IsZero():
			unused[id] = time.Now()
		case time.Since(unused[id]) > keepTime:
			delete(unused, id)
			state := volumeState{dir: filepath.Join(k.store.CopiesDir(), id)}
			errs = append(errs, state.removeFiles())
		}
	}

	return errors.Join(errs...)
}

// removeFiles removes the state's directory, but for a note that its data has left.
func (s *volumeState) removeFiles() error {
	if err := s.removeCopy(); err != nil {
		return err
	}
	if n, _ := s.readNotes(); n.Left != 0 {
		return os.RemoveAll(filepath.Join(s.dir, indexesDirName))
	}

	return os.RemoveAll(s.dir)
}
