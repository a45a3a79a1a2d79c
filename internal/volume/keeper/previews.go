package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// previewInterval is how often a node asks about the previews whose volumes have no record.
const previewInterval = 10 * time.Second

// Claim returns an error unless the named volume is that of the preview with this mark, or for "" that of none. It
// creates one that a preview lacks. So a preview neither reads nor takes with it what was there before.
func (k *Keeper) Claim(ctx context.Context, name string, labels map[string]string, mark string) error {
	if err := k.checkMark(ctx, name, mark); err != nil || mark == "" {
		return err
	}

	defer wait.Wake(k.previewsDue)
	if err := k.store.CreateMarked(ctx, name, labels, mark); err != nil {
		return err
	}
	return k.checkMark(ctx, name, mark)
}

// checkMark returns an error if a volume with another mark has the name, and cannot be deleted yet.
func (k *Keeper) checkMark(ctx context.Context, name, mark string) error {
	switch local, _ := k.store.Describe(name); { // a damaged one has its name, and no mark
	case local.Name == "" || local.Mark == mark:
		return nil
	case local.Mark == "":
		return fmt.Errorf("volume %s was on this node before the preview: remove it, or give the preview another name", name)
	case !k.hasEnded(ctx, local.Mark):
		return fmt.Errorf("volume %s belongs to a preview, and is deleted with that: mount another", name)
	default:
		return k.store.RemoveMarked(local)
	}
}

// hasEnded reports whether a manager confirms that no preview wants the volumes with this mark.
func (k *Keeper) hasEnded(ctx context.Context, mark string) bool {
	return k.post(ctx, protocol.PathSweepPreview, protocol.SweepRequest{Mark: mark}) == nil
}

// sweepPreviews deletes what the node has of ended previews, until ctx is done.
func (k *Keeper) sweepPreviews(ctx context.Context) {
	var again <-chan time.Time
	for {
		select {
		case <-k.previewsDue:
		case <-again:
		case <-ctx.Done():
			return
		}

		again = nil
		for mark, removals := range k.findUnrecorded() {
			again = time.After(previewInterval)
			if !k.hasEnded(ctx, mark) {
				continue
			}

			for _, remove := range removals {
				if err := remove(); err != nil && !errdefs.IsConflict(err) { // its task is still stopping
					k.cfg.Log.Warn("cannot delete a volume of an ended preview", "error", err)
				}
			}
		}
		_ = wait.Sleep(ctx, checkInterval) // the loop ends with ctx
	}
}

// findUnrecorded returns, by mark, the removals of the previews' volumes and copies that have no assignment.
func (k *Keeper) findUnrecorded() map[string][]func() error {
	k.mu.Lock()
	assigned := maps.Clone(k.volumes)
	k.mu.Unlock()

	removals := map[string][]func() error{}
	for _, local := range k.store.Marked() {
		if assigned[local.ID] == nil {
			removals[local.Mark] = append(removals[local.Mark], func() error { return k.store.RemoveMarked(local) })
		}
	}

	dirs, _ := os.ReadDir(k.store.CopiesDir()) // most nodes have none
	for _, d := range dirs {
		if assigned[d.Name()] != nil {
			continue
		}

		state := &volumeState{dir: filepath.Join(k.store.CopiesDir(), d.Name())}
		if n, _ := state.readNotes(); n.Mark != "" {
			whole := dataVersion{retention: notKept, copyDir: state.copyDir(), otherDirs: []string{state.dir}}
			removals[n.Mark] = append(removals[n.Mark], func() error { return k.deleteVersion(whole, tidyingUp) })
		}
	}
	return removals
}

// previewCopy is a new volume that is filled from another one of the node.
type previewCopy struct {
	localCopy
	stack    string
	settings volume.Settings
}

// copyOrigin creates the home's volume from its origin, and with it the node's other volumes for that preview. It
// makes one attempt, and reports a failure for all of them.
func (h *volumeHome) copyOrigin(ctx context.Context) error {
	k, mark := h.keeper, h.orders.Origin.Mark
	if err := k.previewing.lock(ctx); err != nil {
		return err
	}
	defer k.previewing.unlock()

	if problem := h.state.currentReport().CopyErr; problem != "" {
		return errors.New(problem)
	}
	if local, _ := k.store.Describe(h.orders.Name); local.Mark == mark {
		return nil
	}

	copies, err := k.listPreviewCopies(mark)
	if err != nil {
		return err
	}

	err = h.makePreviewCopies(ctx, copies)
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	for _, c := range copies {
		c.state.updateReport(func(report *cluster.VolumeReport) { report.CopyErr = errorText(err) })
	}
	return errors.New(errorText(err)) // that the original is missing says nothing of this volume
}

func (k *Keeper) listPreviewCopies(mark string) (copies []*previewCopy, _ error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	for id, v := range k.records {
		if v.Origin.Mark != mark {
			continue
		}
		if k.volumes[id] == nil {
			return nil, errNotReady
		}

		_, stack := v.Subject()
		original := ordersFor(k.cfg.NodeID, k.records[v.Origin.Volume])
		local := localCopy{state: k.volumes[id], original: original}
		copies = append(copies, &previewCopy{localCopy: local, stack: stack})
	}
	return copies, nil
}

// makePreviewCopies copies as for a backup, with one freeze for all volumes, and then installs the copies.
func (h *volumeHome) makePreviewCopies(ctx context.Context, copies []*previewCopy) error {
	for _, c := range copies {
		if err := c.state.lockCopy(ctx); err != nil {
			return err
		}
		defer func() {
			_ = c.state.removeCopy() // or it goes with the preview
			_ = removeScratch(c.state.indexDir())
			c.state.unlockCopy(h.orders)
		}()

		if err := c.prepare(ctx, h.orders.Origin.Mark); err != nil {
			return err
		}
	}

	var parts []*localCopy
	for _, c := range copies {
		parts = append(parts, &c.localCopy)
	}
	if _, err := h.keeper.copyTogether(ctx, h.orders.Origin.Mark, parts); err != nil {
		return err
	}

	// After a crash between two of these the next attempt fails, since it finds a name taken.
	for _, c := range copies {
		stamp := volume.Stamp{ID: c.state.id, Epoch: 1, Wanted: true}
		err := h.keeper.store.Install(filepath.Join(c.state.dir, copyDirName), c.state.name, c.settings, stamp)
		if err != nil {
			return err
		}
	}
	return nil
}

// prepare finds the original, and reserves room for the locked copy.
func (c *previewCopy) prepare(ctx context.Context, mark string) error {
	k := c.state.keeper
	original, err := k.findData(c.original)
	if err != nil || !c.original.isHome() || original.External {
		return fmt.Errorf("the original of volume %s is no longer on this node's disk", c.state.name)
	}

	c.source = treecopy.Source{Dir: original.Dir, IndexDir: filepath.Join(c.state.dir, indexesDirName, k.cfg.NodeID)}
	c.settings = volume.Settings{Labels: map[string]string{cluster.LabelStack: c.stack}, Mark: mark}
	if err := cmp.Or(k.checkMark(ctx, c.state.name, mark), c.state.saveSettings(c.settings)); err != nil {
		return err
	}

	size, err := c.state.measureSource(ctx, original.Dir)
	if err != nil {
		return err
	}
	return c.state.checkRoomFor(ctx, size)
}
