package keeper

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// checkpointsDirName is the folder in a volume's state that has a folder for each checkpoint.
const checkpointsDirName = "checkpoints"

var errCheckpointGone = errors.New("the checkpoint is no longer on the node's disk")

// wantedCheckpoint is one volume's part of a checkpoint that the records ask of this node.
type wantedCheckpoint struct {
	cluster.Checkpoint
	volume *volumeState
}

// checkpointJob is a goroutine that takes a checkpoint of all its volumes on this node.
type checkpointJob struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// keepCheckpoints takes the checkpoints that the records list and deletes all others, until ctx is done. It works
// beside the assignments, so that a deploy neither cancels a backup nor waits for it.
func (k *Keeper) keepCheckpoints(ctx context.Context) {
	var workers sync.WaitGroup
	defer workers.Wait()

	jobs := map[string]checkpointJob{} // by checkpoint ID; a finished job stays, so that it is not repeated
	for {
		select {
		case <-k.checkpointsDue:
		case <-ctx.Done():
			return
		}

		wanted, volumes, isReady := k.listWantedCheckpoints()
		if !isReady {
			continue
		}

		for id, job := range jobs {
			if wanted[id] == nil {
				job.cancel()
				<-job.done
				delete(jobs, id)
			}
		}

		// Deleting comes first, because it makes room.
		for _, state := range volumes {
			state.deleteOtherCheckpoints(wanted)
		}

		for id, parts := range wanted {
			if _, exists := jobs[id]; exists {
				continue
			}

			ctx, cancel := context.WithCancel(ctx)
			job := checkpointJob{cancel, make(chan struct{})}
			jobs[id] = job
			workers.Go(func() {
				defer close(job.done)
				k.provideCheckpoint(ctx, parts)
			})
		}
	}
}

// listWantedCheckpoints returns the node's checkpoints by ID, and the states of all its volumes. isReady is false until
// [Keeper.Run] has caught up with the records.
func (k *Keeper) listWantedCheckpoints() (wanted map[string][]wantedCheckpoint, volumes []*volumeState, isReady bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	wanted = map[string][]wantedCheckpoint{}
	for _, id := range slices.Sorted(maps.Keys(k.records)) {
		state := k.volumes[id]
		if state == nil {
			return nil, nil, false
		}

		volumes = append(volumes, state)
		for _, c := range k.records[id].Checkpoints {
			if c.Node == k.cfg.NodeID {
				wanted[c.ID] = append(wanted[c.ID], wantedCheckpoint{c, state})
			}
		}
	}
	return wanted, volumes, true
}

// checkpointState returns a state whose copy is the checkpoint with this ID.
func (s *volumeState) checkpointState(id string) *volumeState {
	return &volumeState{
		keeper: s.keeper,
		id:     s.id,
		name:   s.name,
		dir:    filepath.Join(s.dir, checkpointsDirName, id),
		log:    s.log,
		copyMu: make(semaphore, 1),
	}
}

// readCheckpoint returns the version of a complete checkpoint, or nil.
func (s *volumeState) readCheckpoint(id string) *treecopy.Version {
	return treecopy.ReadVersion(filepath.Join(s.checkpointState(id).dir, copyDirName))
}

// deleteOtherCheckpoints deletes the files and reports of the volume's checkpoints that are not wanted.
func (s *volumeState) deleteOtherCheckpoints(wanted map[string][]wantedCheckpoint) {
	isWanted := func(id string) bool {
		return slices.ContainsFunc(wanted[id], func(c wantedCheckpoint) bool { return c.volume == s })
	}

	dirs, _ := os.ReadDir(filepath.Join(s.dir, checkpointsDirName)) // most volumes have none
	for _, d := range dirs {
		if !isWanted(d.Name()) {
			s.deleteCheckpoint(d.Name())
		}
	}

	s.updateReport(func(report *cluster.VolumeReport) {
		var kept []cluster.CheckpointReport
		for _, r := range report.Checkpoints {
			if isWanted(r.ID) {
				kept = append(kept, r)
			}
		}
		report.Checkpoints = kept
	})
}

func (s *volumeState) deleteCheckpoint(id string) {
	if err := s.checkpointState(id).removeFiles(); err != nil {
		s.log.Warn("cannot delete a checkpoint", "error", err)
	}
}

// provideCheckpoint takes a checkpoint unless that was done before a restart, and reports what is on the disk.
func (k *Keeper) provideCheckpoint(ctx context.Context, parts []wantedCheckpoint) {
	id := parts[0].ID
	isMissing := func(c wantedCheckpoint) bool { return c.volume.readCheckpoint(id) == nil }

	var err error
	var took time.Duration
	if !parts[0].IsTaken && slices.ContainsFunc(parts, isMissing) {
		began := k.cfg.Uptime()
		err = k.takeCheckpoint(ctx, parts)
		took = k.cfg.Uptime() - began
	}
	if ctx.Err() != nil {
		return
	}

	for _, c := range parts {
		result := cluster.CheckpointReport{ID: id, Took: took}
		switch version := c.volume.readCheckpoint(id); {
		case err != nil:
			result.Err = errorText(err)
			c.volume.deleteCheckpoint(id)
		case version == nil:
			result.Err = errorText(errCheckpointGone)
		default:
			result.At, result.Size = version.At.UTC(), version.Size
		}
		c.volume.reportCheckpoint(result)
	}
}

func (s *volumeState) reportCheckpoint(result cluster.CheckpointReport) {
	s.updateReport(func(report *cluster.VolumeReport) {
		all := slices.Clone(report.Checkpoints)
		if i := slices.IndexFunc(all, func(r cluster.CheckpointReport) bool { return r.ID == result.ID }); i >= 0 {
			result.Took = max(result.Took, all[i].Took) // a restart has forgotten it
			all[i] = result
		} else {
			all = append(all, result)
		}
		report.Checkpoints = all
	})
}

// takeCheckpoint copies the volumes so that all copies show one moment.
func (k *Keeper) takeCheckpoint(ctx context.Context, parts []wantedCheckpoint) error {
	var copies []*localCopy
	var total, files int64
	for _, part := range parts {
		original, err := k.awaitOrders(ctx, part.volume.id)
		if err != nil {
			return err
		}

		local, err := k.findData(original)
		if err != nil {
			return fmt.Errorf("volume %s: %w", original.Name, err)
		}
		if local.External {
			return fmt.Errorf("volume %s mounts another file system", original.Name)
		}

		unpin, err := k.store.Pin(local, "a checkpoint")
		if err != nil {
			return err
		}
		defer unpin()

		size, err := part.volume.measureSource(ctx, local.Dir)
		if err != nil {
			return err
		}

		part.volume.deleteCheckpoint(part.ID) // what a crash has left shows another moment
		state := part.volume.checkpointState(part.ID)
		if err := state.lockCopy(ctx); err != nil {
			return err
		}
		defer state.unlockCopy(original)

		// The states of checkpoints do not see each other's reservations, so each asks for the sum.
		total += size
		files += part.volume.files.Load()
		state.files.Store(files)
		if err := state.checkRoomFor(ctx, total); err != nil {
			return explainLackOfRoom(err)
		}

		original.Settings.Freeze = part.Freeze
		source := treecopy.Source{Dir: local.Dir, IndexDir: filepath.Join(state.dir, indexesDirName)}
		defer os.RemoveAll(source.IndexDir)
		copies = append(copies, &localCopy{state: state, original: original, source: source})
	}

	at, err := k.copyTogether(ctx, parts[0].ID, copies)
	if err != nil {
		return explainLackOfRoom(err)
	}

	for _, c := range copies {
		if err := c.state.copy.Commit(treecopy.Version{At: at, Size: c.size, Node: k.cfg.NodeID}); err != nil {
			return err
		}
	}
	return nil
}

// awaitOrders returns a volume's orders once the disk agrees with them.
func (k *Keeper) awaitOrders(ctx context.Context, id string) (orders, error) {
	for backoff := minBackoff; ; backoff = min(2*backoff, checkInterval) {
		a, err := k.currentAssignment(id)
		if err == nil {
			return a.orders, nil
		}
		if !errors.Is(err, errNotReady) {
			return orders{}, err
		}
		if err := wait.Sleep(ctx, backoff); err != nil {
			return orders{}, err
		}
	}
}
