package keeper

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	// keepTime is how long a node keeps data that it has handed over, and a copy that it is no longer asked for.
	keepTime      = 24 * time.Hour
	sweepInterval = time.Hour
)

// retireOldData ends the containers that use data of an earlier epoch, and puts it aside.
func (r *role) retireOldData() error {
	store := r.keeper.store
	local, err := store.Describe(r.Name)
	if err != nil || local.ID != r.ID || local.Epoch >= r.Epoch {
		return nil // no container can start with a volume that is missing or damaged
	}

	// Stopping comes first, since it needs no disk space. PutAside fails if another container starts meanwhile.
	for _, id := range local.Users {
		err := r.keeper.cfg.Engine.Stop(r.ctx, id, engine.StopOptions{Signal: "SIGKILL"})
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}

	err = r.updateNotes(func(n *notes) bool {
		n.Left, n.LeftFor = local.Epoch, r.Home
		return true
	})
	if err != nil {
		return err
	}

	var handedOver time.Time
	whole := func(f cluster.FormerHome) bool {
		return f.Node == r.keeper.cfg.NodeID && f.Epoch == local.Epoch && f.HandedOver
	}
	if local.Closed && slices.ContainsFunc(r.Former, whole) {
		handedOver = r.keeper.cfg.Now().UTC()
	}

	name, err := store.PutAside(local, handedOver)
	if err != nil {
		return err
	}

	r.log.Info("put the data of an earlier epoch aside", "as", name, "handed-over", !handedOver.IsZero())
	return r.freeSpace()
}

// listAside returns the volume's data of earlier epochs on this node.
func (r *role) listAside() []volume.Info {
	return slices.DeleteFunc(r.keeper.store.Stamped(), func(v volume.Info) bool { return v.ID != r.ID || !v.Aside() })
}

// tendAside deletes handed-over data whose time is up, unless the home is lost, and describes the rest.
func (r *role) tendAside() (list []cluster.AsideData) {
	if len(r.Former) == 0 {
		return nil
	}

	known := r.currentReport().Aside
	for _, v := range r.listAside() {
		expired := !v.HandedOver.IsZero() && r.keeper.cfg.Now().Sub(v.HandedOver) > keepTime
		if expired && r.LostAt.IsZero() && r.keeper.store.Discard(v, "") == nil {
			continue
		}

		data := cluster.AsideData{Name: v.Name, Epoch: v.Epoch}
		if i := slices.IndexFunc(known, func(a cluster.AsideData) bool { return a.Name == v.Name }); i >= 0 {
			data.Size = known[i].Size
		} else {
			data.Size, _ = treecopy.Size(r.ctx, v.Dir) // 0 stands for unknown
		}

		list = append(list, data)
	}

	return list
}

// recycleAside turns handed-over data into the node's copy if it has none, so that only changes have to travel. The
// copy must be locked.
func (r *role) recycleAside() error {
	for _, v := range r.listAside() {
		if r.copy.Version != nil || v.HandedOver.IsZero() {
			continue
		}
		if err := r.saveSettings(v.Settings); err != nil {
			return err
		}

		version := treecopy.Version{Epoch: v.Epoch, At: v.HandedOver}
		for _, f := range r.Former {
			if f.Epoch == v.Epoch { // the node may have heard of the move days later
				version.At = cmp.Or(f.StoppedAt, version.At)
			}
		}

		return r.copy.Replace(version, func(dir string) error { return r.keeper.store.Discard(v, dir) })
	}

	return nil
}

// Release lifts the limits that a swarm has put on the engine's volumes, after the node has left it.
func Release(ctx context.Context, e Engine) error {
	return New(Config{Engine: e}).releaseOthers(ctx, nil)
}

// releaseOthers lifts the limits on volumes whose records are gone. They keep their ID and epoch, which matter again
// if a backup of the swarm brings the record back.
func (k *Keeper) releaseOthers(ctx context.Context, held map[string]*holding) (err error) {
	for _, v := range k.store.Stamped() {
		if held[v.ID] == nil && !v.Aside() {
			err = errors.Join(err, k.restamp(ctx, v, volume.Stamp{ID: v.ID, Epoch: v.Epoch}))
		}
	}

	return err
}

// sweep removes the copies and indexes of volumes in which the node has had no part for keepTime. It records in unused
// since when that is so.
func (k *Keeper) sweep(held map[string]*holding, unused map[string]time.Time) (err error) {
	maps.DeleteFunc(unused, func(id string, _ time.Time) bool { return held[id] != nil })

	dirs, _ := os.ReadDir(k.store.CopiesDir()) // most nodes have none
	for _, d := range dirs {
		switch id := d.Name(); {
		case held[id] != nil, id == cacheDirName && len(held) > 0:
		case unused[id].IsZero():
			unused[id] = time.Now()
		case time.Since(unused[id]) > keepTime:
			delete(unused, id)
			h := holding{dir: filepath.Join(k.store.CopiesDir(), id)}
			err = errors.Join(err, h.removeFiles())
		}
	}

	return err
}

// removeFiles removes the holding's directory, but for a note that its data has left.
func (h *holding) removeFiles() error {
	if err := h.removeCopy(); err != nil {
		return err
	}
	if n, _ := h.readNotes(); n.Left != 0 {
		return os.RemoveAll(filepath.Join(h.dir, indexesDirName))
	}

	return os.RemoveAll(h.dir)
}

// removeCopy renames the copy first, so that half of it never passes for the whole.
func (h *holding) removeCopy() error {
	h.copy = nil
	dir := filepath.Join(h.dir, copyDirName)
	gone := dir + durable.TempSuffix
	if err := os.RemoveAll(gone); err != nil {
		return err
	}
	if err := durable.Rename(dir, gone); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	return os.RemoveAll(gone)
}
