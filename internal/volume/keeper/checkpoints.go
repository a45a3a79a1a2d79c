package keeper

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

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
	// move is the ID of the move that brings it from another node, or "".
	move string
}

// jobKey is the same for the parts that one [checkpointJob] provides.
func (c wantedCheckpoint) jobKey() string {
	if c.move == "" {
		return c.ID
	}
	return c.ID + "/" + c.move + "/" + c.volume.id
}

// checkpointJob is a goroutine that takes a checkpoint of all its volumes on this node, or fetches that of one volume.
type checkpointJob struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// keepCheckpoints takes the checkpoints that the records list and deletes all others, until ctx is done. It works
// beside the assignments, so that a deploy neither cancels a backup nor waits for it.
func (k *Keeper) keepCheckpoints(ctx context.Context) {
	var workers sync.WaitGroup
	defer workers.Wait()

	jobs := map[string]checkpointJob{} // by jobKey; a finished job stays, so that it is not repeated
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
		all := slices.Concat(slices.Collect(maps.Values(wanted))...)
		for _, state := range volumes {
			state.deleteOtherCheckpoints(all)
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
				switch {
				case parts[0].move != "":
					k.carryCheckpoint(ctx, parts[0])
				case parts[0].BeforeStartOf != "":
					k.keepStartCopy(ctx, parts)
				default:
					k.provideCheckpoint(ctx, parts)
				}
			})
		}
	}
}

// listWantedCheckpoints returns the node's checkpoints by jobKey, and the states of all its volumes. isReady is false
// until [Keeper.Run] has caught up with the records.
func (k *Keeper) listWantedCheckpoints() (wanted map[string][]wantedCheckpoint, volumes []*volumeState, isReady bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	wanted = map[string][]wantedCheckpoint{}
	add := func(c wantedCheckpoint) { wanted[c.jobKey()] = append(wanted[c.jobKey()], c) }
	for _, id := range slices.Sorted(maps.Keys(k.records)) {
		state := k.volumes[id]
		if state == nil {
			return nil, nil, false
		}

		volumes = append(volumes, state)
		record := k.records[id]
		for _, c := range record.Checkpoints {
			if c.Node == k.cfg.NodeID {
				add(wantedCheckpoint{Checkpoint: c, volume: state})
			}
		}
		for _, c := range record.CheckpointsToCarry() {
			if record.Moving.To == k.cfg.NodeID {
				add(wantedCheckpoint{c, state, record.Moving.ID})
			}
		}
	}
	return wanted, volumes, true
}

// checkpointState returns a state whose copy is the checkpoint with this ID.
func (s *volumeState) checkpointState(id string) *volumeState {
	return s.stateIn(checkpointsDirName, id)
}

// readCheckpoint returns the version of a complete checkpoint, or nil.
func (s *volumeState) readCheckpoint(id string) *treecopy.Version {
	return treecopy.ReadVersion(s.checkpointState(id).copyDir())
}

// FindCheckpoint returns the directory with the files of a complete checkpoint, or "". They must not be changed, since
// checkpoints share files.
func (k *Keeper) FindCheckpoint(volumeID, id string) string {
	k.mu.Lock()
	state, record := k.volumes[volumeID], k.records[volumeID]
	k.mu.Unlock()

	isListed := slices.ContainsFunc(record.Checkpoints, func(c cluster.Checkpoint) bool { return c.ID == id })
	if state == nil || !isListed || state.readCheckpoint(id) == nil {
		return ""
	}
	return treecopy.TreeDir(state.checkpointState(id).copyDir())
}

// checkpointSource returns the source that reads a complete checkpoint.
func (s *volumeState) checkpointSource(id, indexDir string) treecopy.Source {
	return treecopy.Source{
		Dir:      treecopy.TreeDir(s.checkpointState(id).copyDir()),
		IndexDir: indexDir,
		Still:    true, // nothing writes to a checkpoint
		IsShared: true,
	}
}

// deleteOtherCheckpoints deletes the files and reports of the volume's checkpoints that are not wanted.
func (s *volumeState) deleteOtherCheckpoints(wanted []wantedCheckpoint) {
	isWanted := func(id string) bool {
		return slices.ContainsFunc(wanted, func(c wantedCheckpoint) bool { return c.ID == id && c.volume == s })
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

// provideCheckpoint takes a checkpoint unless that was done before a restart, and reports what is on the disk.
func (k *Keeper) provideCheckpoint(ctx context.Context, parts []wantedCheckpoint) {
	result := cluster.CheckpointReport{ID: parts[0].ID}
	isMissing := func(c wantedCheckpoint) bool { return c.volume.readCheckpoint(c.ID) == nil }

	var ofDefaults, ofOthers error
	if !parts[0].IsTaken && slices.ContainsFunc(parts, isMissing) {
		began := k.cfg.Uptime()
		ofDefaults, ofOthers = k.takeCheckpoint(ctx, parts)
		result.Took = k.cfg.Uptime() - began
	}
	if ctx.Err() != nil {
		return
	}

	for _, c := range parts {
		if c.IsDefault {
			c.report(result, ofDefaults)
		} else {
			c.report(result, ofOthers)
		}
	}
}

// report completes result with what is on the disk, and sends it. After a failure, it deletes what was copied.
func (c wantedCheckpoint) report(result cluster.CheckpointReport, failure error) {
	switch version := c.volume.readCheckpoint(c.ID); {
	case failure != nil:
		result.Err = errorText(failure)
		c.volume.deleteCheckpoint(c.ID)
	case version == nil: // a report from before a restart may have the cause
		result.Err = cmp.Or(c.volume.currentReport().Checkpoint(c.ID).Err, errorText(errCheckpointGone))
	default:
		result.At, result.Size = version.At.UTC(), version.Size
	}
	c.volume.reportCheckpoint(result)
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

// awaitAssignment returns a volume's assignment once the disk agrees with its orders.
func (k *Keeper) awaitAssignment(ctx context.Context, id string) (*assignment, error) {
	backoff := wait.NewBackoff(minBackoff, checkInterval)
	for {
		a, err := k.currentAssignment(id)
		if !errors.Is(err, errNotReady) {
			return a, err
		}
		if err := wait.Sleep(ctx, backoff.NextBackOff()); err != nil {
			return nil, err
		}
	}
}
