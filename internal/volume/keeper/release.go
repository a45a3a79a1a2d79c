package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const sweepInterval = time.Hour

// Release lifts the limits that a swarm has put on the engine's volumes, after the node has left it.
func Release(ctx context.Context, e Engine) error {
	unused := link.NewPort(nil, nil, nil) // this keeper never runs
	return New(Config{Engine: e, Port: unused}).releaseOthers(ctx, nil)
}

// releaseOthers lifts the limits on volumes whose records are gone. They keep their ID and epoch, which matter again
// if a backup of the swarm brings the record back.
func (k *Keeper) releaseOthers(ctx context.Context, assigned map[string]*volumeState) error {
	var errs []error
	for _, v := range k.store.Stamped() {
		if assigned[v.ID] == nil && !v.Aside() {
			errs = append(errs, k.restamp(ctx, v, volume.Stamp{ID: v.ID, Epoch: v.Epoch}), k.store.ForgetDisk(v))
		}
	}

	return errors.Join(errs...)
}

// sweep removes the copies and indexes of volumes in which the node has had no part for keepTime. It records in unused
// the uptime at which each may go.
func (k *Keeper) sweep(ctx context.Context, assigned map[string]*volumeState, unused map[string]time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout) // new records wait meanwhile
	defer cancel()

	maps.DeleteFunc(unused, func(id string, _ time.Duration) bool { return assigned[id] != nil })

	var errs []error
	dirs, _ := os.ReadDir(k.store.CopiesDir()) // most nodes have none
	for _, d := range dirs {
		id := d.Name()
		if assigned[id] != nil || (id == cacheDirName && len(assigned) > 0) {
			continue
		}

		state := volumeState{dir: filepath.Join(k.store.CopiesDir(), id)}
		unused[id] = cmp.Or(unused[id], k.cfg.Uptime()+keepTime)
		leftovers := state.describeLeftovers(k.cfg.Uptime() > unused[id])
		if leftovers.isExpired && (k.strandedCopy(id) != nil || k.mayBeLastCopy(ctx, id)) {
			leftovers.retention, unused[id] = keptForGood, k.cfg.Uptime()+keepTime
		}

		if err := k.deleteVersion(leftovers, tidyingUp); !errors.Is(err, errVersionKept) {
			delete(unused, id)
			errs = append(errs, err)
		}
	}

	return errors.Join(errs...)
}

// mayBeLastCopy reports whether the node has a complete copy, and no manager confirms that the volume is safe without.
func (k *Keeper) mayBeLastCopy(ctx context.Context, id string) bool {
	return k.completeCopy(id) != nil && k.post(ctx, protocol.PathSweep, protocol.SweepRequest{VolumeID: id}) != nil
}

// completeCopy returns the version of the node's copy of a volume, or nil if it has no complete one.
func (k *Keeper) completeCopy(id string) *treecopy.Version {
	v := treecopy.ReadVersion(filepath.Join(k.store.CopiesDir(), id, copyDirName))
	if v == nil || v.Epoch == 0 {
		return nil
	}
	return v
}

// strandedCopy returns the version of a complete copy that the machine has made as another node, or nil. No manager has
// decided that such a copy can go: it may be the last of a lost volume. One that names no node may be of that kind.
func (k *Keeper) strandedCopy(id string) *treecopy.Version {
	v := k.completeCopy(id)
	if v == nil || v.Node == k.cfg.NodeID {
		return nil
	}
	return v
}

// Warnings returns what a person has to look at on this node: volumes whose disk is missing, and copies that no sweep
// removes.
func (k *Keeper) Warnings() (warnings []string) {
	records := k.latestRecords()
	for _, id := range slices.Sorted(maps.Keys(records)) {
		if o := ordersFor(k.cfg.NodeID, records[id]); o.isHome() {
			if _, err := k.findData(o); errors.Is(err, errVanished) {
				warnings = append(warnings, err.Error())
			}
		}
	}

	dirs, _ := os.ReadDir(k.store.CopiesDir()) // most nodes have none
	for _, d := range dirs {
		if _, assigned := records[d.Name()]; assigned {
			continue
		}

		if v := k.strandedCopy(d.Name()); v != nil {
			warnings = append(warnings, fmt.Sprintf("%s holds a volume replica of %s, "+
				"from before this node last joined or was upgraded. If shoal volume ls --swarm shows no lost volume, "+
				"you can remove it",
				filepath.Join(k.store.CopiesDir(), d.Name()), v.At.UTC().Format(time.RFC3339)))
		}
	}

	return warnings
}
