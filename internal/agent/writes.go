package agent

import (
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/changedfiles"
)

// A failed release goes back only if its tasks have left the data as the old program knows it. This file finds out
// whether they have. Whatever it cannot prove counts as changed. See ADR 115.

// scanTimeout bounds the scan of all volumes of a task. The report of a crash waits for it.
const scanTimeout = 10 * time.Second

// errNotLocal is the error of a mount that is no folder of the engine's own: a host folder or a network share.
var errNotLocal = errors.New("not a local volume")

// announceStart lets the node copy the volumes as the old program has left them.
func (r *runner) announceStart(ctx context.Context) {
	t := r.currentTask()
	if r.agent.cfg.Volumes != nil && t.Readiness != nil && t.Readiness.ReportsWrites {
		r.agent.cfg.Volumes.AnnounceStart(ctx, t, r.containerID)
	}
}

// markVolumes notes the present moment in each volume to which the container can write. It precedes the start, when
// the slot's previous task has stopped.
func (r *runner) markVolumes(ctx context.Context) {
	t := r.currentTask()
	mounts := listDataMounts(t)
	if len(mounts) == 0 || !cluster.BehaviorOf(t.Labels).KeepsNewProgramOnItsData {
		return
	}

	info, err := r.inspectContainer(ctx)
	if err != nil {
		return
	}

	r.volumeMarks = map[string]*changedfiles.Mark{}
	for _, m := range mounts {
		mark, err := r.markVolume(ctx, info, m.Target)
		if err != nil {
			r.log.Debug("cannot watch a mount for changes", "target", m.Target, "error", err)
			continue
		}
		r.volumeMarks[m.Target] = mark
	}
}

func (r *runner) markVolume(
	ctx context.Context,
	info *container.InspectResponse,
	target string,
) (*changedfiles.Mark, error) {
	i := slices.IndexFunc(info.Mounts, func(m container.MountPoint) bool {
		return m.Type == mount.TypeVolume && path.Clean(m.Destination) == path.Clean(target)
	})
	if i < 0 {
		return nil, errNotLocal
	}

	v, err := r.agent.cfg.Engine.InspectVolume(ctx, info.Mounts[i].Name)
	if err != nil {
		return nil, err
	}
	if v.Options["device"] != "" || !path.IsAbs(v.Mountpoint) {
		return nil, errNotLocal
	}
	return changedfiles.NewMark(v.Mountpoint)
}

// listDataMounts returns the task's writable mounts whose files outlast it.
func listDataMounts(t *cluster.Task) (mounts []mount.Mount) {
	if t.Spec.ContainerSpec == nil {
		return nil
	}

	for _, m := range t.Spec.ContainerSpec.Mounts {
		if cluster.HoldsData(m) {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// scanVolumes returns what has changed in the task's volumes since its start.
func (r *runner) scanVolumes(ctx context.Context) *cluster.Writes {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()

	writes := &cluster.Writes{}
	var writtenTargets []string
	for _, m := range listDataMounts(r.currentTask()) {
		mark := r.volumeMarks[m.Target]
		if mark == nil { // also if an earlier daemon has started the container
			writes.Volumes, writtenTargets = append(writes.Volumes, m.Source), append(writtenTargets, path.Clean(m.Target))
			continue
		}

		files, err := mark.Find(ctx, cluster.MaxChangedFiles)
		if err != nil {
			r.log.Info("cannot scan a volume for changes", "volume", m.Source, "error", err)
		}
		if err != nil || len(files) > 0 {
			writes.Volumes, writtenTargets = append(writes.Volumes, m.Source), append(writtenTargets, path.Clean(m.Target))
		}

		for _, file := range files[:min(len(files), cluster.MaxChangedFiles-len(writes.Files))] {
			writes.Files = append(writes.Files, cluster.AlertText(path.Join(m.Target, file)))
		}
	}

	// Only the daemon that has started the container has seen all commands in it.
	if contacts, err := r.agent.cfg.Engine.Contacts(ctx, r.containerID); err == nil && r.volumeMarks != nil {
		writes.HasConnected = contacts.Opened > 0 || r.mayReachUnixSocket(ctx, writtenTargets)
		mayHaveWorked := writes.HasConnected && r.socketHistory.mayHaveListened
		writes.IsUnvisited = contacts.Accepted == 0 && !contacts.WasEntered && !mayHaveWorked
	}
	return writes
}

// watchForListener checks often while a rollback may depend on whether the task has listened. The kernel keeps no trace
// of a listener, so a worker that crashes between two checks would pass for one that has never got that far.
func (m *monitor) watchForListener(t *cluster.Task) {
	if t.Readiness != nil && t.Readiness.ReportsWrites && !m.runner.socketHistory.mayHaveListened {
		m.checkAgainIn(max(maxListenBackoff, time.Since(m.startedAt)/50))
	}
}

// reportFinalWrites scans the volumes of a task whose container has stopped, if the managers want to know. It must
// precede the report of the task's end, on which they decide. hasExited is false if Shoal has stopped the container.
func (r *runner) reportFinalWrites(ctx context.Context, hasExited bool) {
	readiness := r.currentTask().Readiness
	if readiness == nil || !readiness.ReportsWrites || r.containerID == "" {
		return
	}

	info, err := r.inspectContainer(ctx)
	if err != nil || info.State.Running {
		return
	}

	// A container that was only created has written nothing.
	writes := &cluster.Writes{IsUnvisited: true}
	if info.State.Status != container.StateCreated {
		writes = r.scanVolumes(ctx)
	}
	writes.IsFinal, writes.HasExited = true, hasExited
	if r.agent.cfg.Volumes != nil && writes.IsUnvisited && !writes.HasConnected {
		r.agent.cfg.Volumes.NoteNoConnection(r.containerID)
	}
	r.reportWrites(writes)
}

// answerScanRequest scans the volumes of a running container once for each [cluster.WriteCheck].
func (m *monitor) answerScanRequest(ctx context.Context, t *cluster.Task) {
	isAsked := t.Readiness != nil && t.Readiness.ScansNow
	if isAsked && !m.hasScanned {
		if writes := m.runner.scanVolumes(ctx); ctx.Err() == nil {
			m.runner.reportWrites(writes)
		}
	}
	m.hasScanned = isAsked
}
