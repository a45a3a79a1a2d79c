package agent

import (
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/changedfiles"
)

// What becomes of a failed release depends on what its tasks have done to the data. This file gathers that evidence.
// Whatever it cannot prove counts as changed.

const (
	// scanTimeout bounds the scan of all volumes of a task. The report of a crash waits for it.
	scanTimeout = 10 * time.Second
	// listingTimeout bounds the listing of those volumes. The task's start waits for it.
	listingTimeout = time.Second
)

// errNotLocal is the error of a mount whose files may be on another machine.
var errNotLocal = errors.New("not a local volume or folder")

// watchedMount is the state of a writable mount just before the container's start.
type watchedMount struct {
	mark *changedfiles.Mark
	// subpath is the part of the volume that mark covers, or "" for all of it.
	subpath string
	// listing is nil if the managers have no use for it, or if the mount has too many files.
	listing *changedfiles.Listing
}

// mayGoBack reports whether the task is a replica with data whose writes may decide about a rollback.
func mayGoBack(t *cluster.Task) bool {
	return t.Readiness != nil && t.Readiness.ReportsWrites && !t.IsSide() && cluster.WritesData(&t.Spec)
}

// announceStart lets the node copy the volumes as the old program has left them.
func (r *runner) announceStart(ctx context.Context) {
	if t := r.currentTask(); r.agent.cfg.Volumes != nil && mayGoBack(t) {
		r.agent.cfg.Volumes.AnnounceStart(ctx, t, r.containerID)
	}
}

// markVolumes notes the present moment in each volume and host folder to which the container can write. It precedes the
// start, when the slot's previous task has stopped.
func (r *runner) markVolumes(ctx context.Context) {
	t := r.currentTask()
	mounts := listDataMounts(t)
	if len(mounts) == 0 || !cluster.IsComposeMode(t.Labels) {
		return
	}

	info, err := r.inspectContainer(ctx)
	if err != nil {
		return
	}

	listingCtx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()

	r.watchedMounts = map[string]*watchedMount{}
	for _, m := range mounts {
		watched, err := r.watchMount(ctx, info, m)
		if err != nil {
			r.log.Debug("cannot watch a mount for changes", "target", m.Target, "error", err)
			continue
		}

		r.watchedMounts[m.Target] = watched
		if mayGoBack(t) {
			watched.listing, _ = watched.mark.List(listingCtx) // without it, appended text counts like any change
		}
	}
}

func (r *runner) watchMount(
	ctx context.Context,
	info *container.InspectResponse,
	m mount.Mount,
) (*watchedMount, error) {
	dir, err := r.findOnHost(ctx, info, m.Target)
	if err != nil {
		return nil, err
	}

	// A task can write only within its subpath. Beside a lasting folder lies the record that deliveries rewrite.
	watched := &watchedMount{}
	if m.VolumeOptions != nil && isPlainSubpath(dir, m.VolumeOptions.Subpath) {
		watched.subpath = m.VolumeOptions.Subpath
	}

	watched.mark, err = changedfiles.NewMark(filepath.Join(dir, watched.subpath))
	return watched, err
}

// isPlainSubpath reports whether a subpath of dir exists, and has no link. The engine resolves links within the volume,
// while on the host they may lead anywhere.
func isPlainSubpath(dir, subpath string) bool {
	top, err := filepath.EvalSymlinks(dir)
	if err != nil || !filepath.IsLocal(subpath) {
		return false
	}

	resolved, err := filepath.EvalSymlinks(filepath.Join(top, subpath))
	return err == nil && resolved == filepath.Join(top, subpath)
}

// findOnHost returns the path of the volume or host folder that a container mounts at target.
func (r *runner) findOnHost(ctx context.Context, info *container.InspectResponse, target string) (string, error) {
	i := slices.IndexFunc(info.Mounts, func(m container.MountPoint) bool {
		return path.Clean(m.Destination) == path.Clean(target)
	})
	switch {
	case i >= 0 && info.Mounts[i].Type == mount.TypeBind:
		return info.Mounts[i].Source, nil
	case i < 0, info.Mounts[i].Type != mount.TypeVolume:
		return "", errNotLocal
	}

	v, err := r.agent.cfg.Engine.InspectVolume(ctx, info.Mounts[i].Name)
	if err != nil {
		return "", err
	}
	if v.Options["device"] != "" || !path.IsAbs(v.Mountpoint) {
		return "", errNotLocal
	}
	return v.Mountpoint, nil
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
	var writtenTargets, rewritten []string
	for _, m := range listDataMounts(r.currentTask()) {
		hasChanged, hasOnlyAppended := r.scanMount(ctx, m, writes)
		if !hasChanged {
			continue
		}

		writtenTargets = append(writtenTargets, path.Clean(m.Target))
		if !slices.Contains(writes.Volumes, m.Source) {
			writes.Volumes = append(writes.Volumes, m.Source)
		}
		if !hasOnlyAppended {
			rewritten = append(rewritten, m.Source)
		}
	}

	// A volume may be mounted with several subpaths, and the proof must hold for each.
	for _, source := range writes.Volumes {
		if !slices.Contains(rewritten, source) {
			writes.Appended = append(writes.Appended, source)
		}
	}

	contacts, err := r.agent.cfg.Engine.Contacts(ctx, r.containerID)
	if err != nil {
		return writes
	}

	writes.HasConnected = contacts.Opened > 0 || r.mayReachUnixSocket(ctx, writtenTargets)
	writes.HasNotConnected = !writes.HasConnected

	// Only the daemon that has started the container has seen all commands in it.
	mayBeEntered := contacts.WasEntered || r.watchedMounts == nil
	writes.IsUnvisited = contacts.Accepted <= r.ownConnections.Load() && !mayBeEntered
	return writes
}

// scanMount reports whether something in a mount may have changed, and whether that is proved to be only appended text.
// It adds some of the changed files to writes.
func (r *runner) scanMount(
	ctx context.Context,
	m mount.Mount,
	writes *cluster.Writes,
) (hasChanged, hasOnlyAppended bool) {
	watched := r.watchedMounts[m.Target]
	if watched == nil { // also if an earlier daemon has started the container
		return true, false
	}

	files, err := watched.mark.Find(ctx, cluster.MaxChangedFiles)
	if err != nil {
		r.log.Info("cannot scan a volume for changes", "volume", m.Source, "error", err)
	}
	hasOnlyAppended = len(files) > 0 && watched.listing != nil && watched.listing.CheckOnlyAppended(ctx) == nil

	var paths []string
	for _, file := range files {
		// A folder in which a file has come and gone has got no text, and neither has a socket.
		if !hasOnlyAppended || watched.mark.IsRegularFile(file) {
			paths = append(paths, cluster.AlertText(locateInContainer(m, path.Join(watched.subpath, file))))
		}
	}

	// The changes that keep a release from going back come first, since only a few files are named.
	if hasOnlyAppended {
		paths = slices.Concat(writes.Files, paths)
	} else {
		paths = append(paths, writes.Files...)
	}

	writes.Files = paths[:min(len(paths), cluster.MaxChangedFiles)]
	return err != nil || len(files) > 0, hasOnlyAppended
}

// locateInContainer returns where the container sees a file of a mount's volume or host folder. A file outside the
// mount's subpath gets the volume's name instead.
func locateInContainer(m mount.Mount, file string) string {
	root := "/"
	if m.VolumeOptions != nil {
		root = path.Join(root, m.VolumeOptions.Subpath)
	}

	inside, isInside := strings.CutPrefix(path.Join("/", file)+"/", strings.TrimSuffix(root, "/")+"/")
	if !isInside {
		return m.Source + ":" + file
	}
	return path.Join(m.Target, inside)
}

// freeListings frees the evidence that only a rollback needs, once the task's revision is live.
func (r *runner) freeListings(t *cluster.Task) {
	if !mayGoBack(t) {
		for _, watched := range r.watchedMounts {
			watched.listing = nil
		}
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

	// A migration that has succeeded counts as a change of the data, so its deploy need not wait for a scan.
	if t := r.currentTask(); (t.IsSide() || t.JobIteration != nil) && hasExited && info.State.ExitCode == 0 {
		return
	}

	// A container that was only created has written nothing.
	writes := &cluster.Writes{IsUnvisited: true, HasNotConnected: true}
	if info.State.Status != container.StateCreated {
		writes = r.scanVolumes(ctx)
	}
	writes.IsFinal = true
	r.reportWrites(writes)
}

// noteFirstConnection sets [cluster.Startup.MayHaveConnected], if the managers want to know.
func (r *runner) noteFirstConnection(ctx context.Context, t *cluster.Task) {
	if t.Readiness == nil || !t.Readiness.ReportsWrites || r.currentDiagnosis().startup.MayHaveConnected {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	contacts, err := r.agent.cfg.Engine.Contacts(ctx, r.containerID)
	if !errors.Is(err, context.Canceled) {
		r.updateStartup(func(s *cluster.Startup) { s.MayHaveConnected = err != nil || contacts.Opened > 0 })
	}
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
