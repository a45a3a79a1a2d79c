package carry

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// volumesDir returns the directory of a side's volumes, given its data-root.
func volumesDir(side fleet.Side, root string) string {
	if side == fleet.Shoal {
		root = filepath.Join(root, "engine")
	}

	return filepath.Join(root, "volumes")
}

func (h *host) inspect(ctx context.Context, in inspection) (nodeVolumes, error) {
	info, err := h.docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nodeVolumes{}, err
	}

	out := nodeVolumes{
		Volumes:     map[string]volumePair{},
		Disks:       map[fleet.Side]disk{},
		RemapsUsers: slices.Contains(info.Info.SecurityOptions, "name=userns"),
	}
	for side, root := range map[fleet.Side]string{fleet.Docker: in.DockerRoot, fleet.Shoal: in.ShoalRoot} {
		out.Disks[side], err = describeDisk(volumesDir(side, root))
		if err != nil {
			return out, err
		}
	}

	for _, name := range in.Names {
		t, err := h.findTwins(in.ShoalRoot, name)
		if err != nil {
			continue // neither side can have such a name, but for a plugin's or a template
		}

		out.Volumes[name], err = t.describe(ctx)
		if err != nil {
			return out, err
		}
	}

	return out, nil
}

func (t *twins) describe(ctx context.Context) (pair volumePair, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	theirs, theirsErr := t.find(ctx, fleet.Docker, t.name)
	ours, oursErr := t.find(ctx, fleet.Shoal, t.name)
	draft, draftErr := t.find(ctx, fleet.Shoal, t.sibling(draftSuffix))
	if err := errors.Join(theirsErr, oursErr, draftErr, t.readNote()); err != nil {
		return pair, err
	}

	pair.Docker, pair.Shoal = describeVolume(ctx, theirs), describeVolume(ctx, ours)
	pair.Docker.HasOwnChanges = t.note.hasOwnChanges(fleet.Docker, pair.Docker.Changed)
	pair.DraftSize = describeVolume(ctx, draft).Size
	pair.OptionsDiffer = theirs != nil && ours != nil && !maps.Equal(theirs.Options, ours.Options)
	return pair, context.Cause(ctx)
}

// find returns a side's volume, or nil if it has none.
func (t *twins) find(ctx context.Context, side fleet.Side, name string) (*volume.Volume, error) {
	found, err := t.host.api(side).VolumeInspect(ctx, name, client.VolumeInspectOptions{})
	if errdefs.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	return &found.Volume, nil
}

// describeVolume reads the stat of every file of v, which may be nil.
func describeVolume(ctx context.Context, v *volume.Volume) volumeState {
	if v == nil {
		return volumeState{}
	}

	state := volumeState{Exists: true, Driver: v.Driver, IsExternal: MountsOtherFiles(v.Options)}
	if !isLocal(v) {
		return state
	}

	state.IsMovedAway, state.IsPlain = isMissing(v.Mountpoint), isPlainDir(v.Mountpoint)
	if state.IsMovedAway {
		return state
	}

	files, err := treecopy.Summarize(ctx, v.Mountpoint)
	if err != nil {
		state.Err, state.IsPlain = err.Error(), false
	}

	state.Size, state.Files, state.Changed = files.Size, files.Files, files.Changed
	return state
}

// isLocal reports whether the volume's files are in its directory.
func isLocal(v *volume.Volume) bool { return v.Driver == localDriver && !MountsOtherFiles(v.Options) }

// isVacant reports whether a rename can put files into v, which may be nil.
func isVacant(v *volume.Volume) bool {
	if v == nil || isLocal(v) && isMissing(v.Mountpoint) {
		return true
	}
	if !isLocal(v) || !isPlainDir(v.Mountpoint) {
		return false
	}

	dir, err := os.Open(v.Mountpoint)
	if err != nil {
		return false
	}
	defer dir.Close()

	_, err = dir.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// isPlainDir reports whether dir is neither a link nor a mount point.
func isPlainDir(dir string) bool {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, dir, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_TYPE, &st)
	return err == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT == 0
}

func describeDisk(dir string) (disk, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_MNT_ID, &st); err != nil {
		return disk{}, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}

	var usage unix.Statfs_t
	if err := unix.Statfs(dir, &usage); err != nil {
		return disk{}, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}

	return disk{
		Device: unix.Mkdev(st.Dev_major, st.Dev_minor),
		Mount:  st.Mnt_id,
		Used:   int64(usage.Blocks-usage.Bfree) * int64(usage.Bsize),
		Free:   int64(usage.Bavail) * int64(usage.Bsize),
	}, nil
}
