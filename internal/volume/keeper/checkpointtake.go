package keeper

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"shoal.dev/shoal/internal/volume/treecopy"
)

// checkpointCopy is one volume's copy while a checkpoint is taken.
type checkpointCopy struct {
	localCopy
	part wantedCheckpoint
	// earlier is the directory of the copy whose unchanged files it shares, or "".
	earlier string
	// need is what the changed files take, and files counts all.
	need, files int64
}

// takeCheckpoint copies the volumes so that all copies show one moment. The default parts succeed or fail together, and
// their error does not fail the others.
func (k *Keeper) takeCheckpoint(ctx context.Context, parts []wantedCheckpoint) (ofDefaults, ofOthers error) {
	required := slices.DeleteFunc(slices.Clone(parts), func(c wantedCheckpoint) bool { return c.IsDefault })

	err := k.copyParts(ctx, parts, k.chooseFreezes(parts))
	if err == nil || len(required) == 0 || len(required) == len(parts) || ctx.Err() != nil {
		return err, err
	}

	for _, c := range parts {
		c.volume.deleteCheckpoint(c.ID)
	}
	return err, k.copyParts(ctx, required, k.copyTogether)
}

// fillFunc brings copies up to date with one moment, and returns its swarm time. round must be unique to the call.
type fillFunc func(ctx context.Context, round string, copies []*localCopy) (time.Time, error)

// chooseFreezes returns how to fill the copies of a checkpoint while the containers run.
func (k *Keeper) chooseFreezes(parts []wantedCheckpoint) fillFunc {
	if slices.ContainsFunc(parts, func(c wantedCheckpoint) bool { return !c.IsDefault }) {
		return k.copyTogether
	}
	return k.copyIfBrief
}

func (k *Keeper) copyParts(ctx context.Context, parts []wantedCheckpoint, fill fillFunc) error {
	var all []*checkpointCopy
	for _, part := range parts {
		c, unpin, err := k.planCopy(ctx, part)
		if err != nil {
			return err
		}
		defer unpin()

		all = append(all, c)
	}
	if err := k.checkCostOfDefaults(all); err != nil {
		return err
	}

	var copies []*localCopy
	var total, files int64
	for _, c := range all {
		if err := c.state.lockCopy(ctx); err != nil {
			return err
		}
		defer c.state.unlockCopy(c.original)

		// The states of checkpoints do not see each other's reservations, so each asks for the sum.
		total, files = total+c.need, files+c.files
		c.state.files.Store(files)
		if err := c.state.checkRoomFor(ctx, total); err != nil {
			return explainLackOfRoom(err)
		}
		if err := c.state.startFrom(ctx, c.earlier); err != nil {
			return explainLackOfRoom(err)
		}

		copies = append(copies, &c.localCopy)
	}

	at, err := fill(ctx, parts[0].ID, copies)
	if err != nil {
		return explainLackOfRoom(err)
	}
	return k.commitCopies(all, at)
}

// planCopy finds out what a volume's part of a checkpoint will cost. The volume stays until unpin is called.
func (k *Keeper) planCopy(ctx context.Context, part wantedCheckpoint) (_ *checkpointCopy, unpin func(), _ error) {
	a, err := k.awaitAssignment(ctx, part.volume.id)
	if err != nil {
		return nil, nil, err
	}

	original := a.orders
	local, err := k.findData(original)
	if err != nil {
		return nil, nil, fmt.Errorf("volume %s: %w", original.Name, err)
	}
	if local.External {
		return nil, nil, fmt.Errorf("volume %s mounts another file system", original.Name)
	}

	part.volume.deleteCheckpoint(part.ID) // what a crash has left shows another moment
	original.Settings.Freeze = part.Freeze

	c := &checkpointCopy{part: part}
	c.state, c.original = part.volume.checkpointState(part.ID), original
	c.source = treecopy.Source{Dir: local.Dir, IndexDir: c.state.indexDir()}

	// An index describes the files of one epoch. Without it, the first pass compares their contents.
	index := ""
	if earlier, version := part.volume.findNewestCheckpoint(); earlier != nil {
		c.earlier = earlier.copyDir()
		if version.Epoch == original.Epoch {
			index = c.source.InheritIndex(c.earlier, earlier.indexDir())
		}
	}

	summary, changed, err := c.source.Estimate(ctx, index)
	if err != nil {
		return nil, nil, err
	}
	c.size, c.need, c.files = summary.Size, changed, int64(summary.Files)
	part.volume.reportSize(summary.Size) // the next plan can then tell that the volume is too large

	unpin, err = k.store.Pin(local, "a checkpoint")
	return c, unpin, err
}

func (s *volumeState) copyDir() string  { return filepath.Join(s.dir, copyDirName) }
func (s *volumeState) indexDir() string { return filepath.Join(s.dir, indexesDirName) }

// findNewestCheckpoint returns the state and the version of the volume's newest complete checkpoint, or nil.
func (s *volumeState) findNewestCheckpoint() (newest *volumeState, version *treecopy.Version) {
	dirs, _ := os.ReadDir(filepath.Join(s.dir, checkpointsDirName)) // there may be none
	for _, d := range dirs {
		if v := s.readCheckpoint(d.Name()); v != nil && (version == nil || v.At.After(version.At)) {
			newest, version = s.checkpointState(d.Name()), v
		}
	}
	return newest, version
}

// startFrom gives the locked, empty copy of a checkpoint the files of the copy in dir, if there is one. If that fails,
// as when the earlier checkpoint expires this moment, the copy starts empty.
func (s *volumeState) startFrom(ctx context.Context, dir string) (err error) {
	if dir == "" {
		return nil
	}

	err = s.copy.StartFrom(ctx, dir)
	if err == nil || ctx.Err() != nil {
		return err
	}

	s.log.Warn("cannot link a checkpoint to the one before; copying all files", "error", err)
	if err := s.removeCopy(); err != nil {
		return err
	}
	return s.openCopy()
}

func (k *Keeper) commitCopies(all []*checkpointCopy, at time.Time) error {
	for _, c := range all {
		err := c.state.copy.Commit(treecopy.Version{
			Epoch: c.original.Epoch,
			At:    at,
			Size:  c.size,
			Node:  k.cfg.NodeID,
		})
		if err != nil {
			return err
		}

		c.source.KeepOnlyIndex(c.state.copy.Index) // for the next checkpoint
	}
	return nil
}
