package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"github.com/containerd/continuity/fs"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/folder"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
	"shoal.dev/shoal/internal/lib/durable"
)

// These give the owner and the mode of an empty volume; see internal/cluster.
const (
	labelOwner = "shoal.owner"
	labelMode  = "shoal.mode"
)

// Populate seeds empty volumes and subpaths with the image's content at their destinations, preserving owners, modes
// and links. It calls withRootfs at most once to get access to the image's files.
func (s *Store) Populate(
	ctx context.Context,
	id string,
	mounts []Mount,
	points []container.MountPoint,
	withRootfs func(func(root string) error) error,
) error {
	if s.dir == "" {
		return nil
	}

	subpaths := Subpaths(mounts)
	var todo []container.MountPoint
	var unused []int // the mounts whose labels apply
	tops := make([]string, len(mounts))
	for i, m := range mounts {
		if m.Type != mount.TypeVolume {
			continue
		}

		empty, err := isEmpty(s.dataDir(points[i].Name))
		if mayNeedFiles := err != nil || empty || subpaths[m.Destination] != ""; mayNeedFiles && !m.nocopy {
			todo = append(todo, points[i])
		}
		if err != nil || m.Options == nil || m.Options.Labels[labelMode]+m.Options.Labels[labelOwner] == "" {
			continue
		}

		// A lasting folder has its top beside Shoal's own files.
		tops[i] = s.dataDir(points[i].Name)
		if m.Options.Labels[labelFill] != "" && m.Options.Subpath == folder.Subpath {
			tops[i] = filepath.Join(tops[i], folder.Subpath)
			empty, err = isEmpty(tops[i])
			empty = empty || errors.Is(err, os.ErrNotExist)
		}
		if empty || m.Options.Labels[labelMode] != "" && hasInitialAccess(tops[i]) {
			unused = append(unused, i)
		}
	}

	// This comes after the copy, which gives a volume the owner and the mode of the image's folder.
	applyLabels := func() error {
		for _, i := range unused {
			if err := setAccess(tops[i], mounts[i].Options.Labels); err != nil {
				return fmt.Errorf("volume %s: %w", points[i].Name, err)
			}
		}
		return nil
	}
	if len(todo) == 0 {
		return applyLabels()
	}

	err := withRootfs(func(root string) error {
		for _, p := range todo {
			src, err := fs.RootPath(root, p.Destination)
			if err != nil {
				return err
			}
			if st, err := os.Stat(src); err != nil || !st.IsDir() {
				continue // the image has nothing there
			}
			if err := s.mountOne(ctx, id, p); err != nil {
				return err
			}

			err = s.seed(ctx, p.Name, subpaths[p.Destination], src)
			err = errors.Join(err, s.Unmount(id, []container.MountPoint{p}))
			if err != nil {
				return fmt.Errorf("copy the image's %s into volume %s: %w", p.Destination, p.Name, err)
			}
		}

		return nil
	})
	if err != nil {
		return err
	}

	return applyLabels()
}

// hasInitialAccess reports whether a volume's top folder still has the owner and the mode of a new volume.
func hasInitialAccess(top string) bool {
	info, err := os.Lstat(top)
	return err == nil && info.IsDir() && info.Mode().Perm() == 0o755 && info.Sys().(*syscall.Stat_t).Uid == 0
}

// setAccess applies a mount's labels to its volume's top folder, which it creates if need be. It follows no link, since
// a container that mounts the whole volume may have put one there.
func setAccess(top string, labels map[string]string) error {
	if err := os.Mkdir(top, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}

	dir, err := os.OpenFile(top, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer dir.Close()

	if text := labels[labelMode]; text != "" {
		mode, err := strconv.ParseUint(text, 8, 9)
		if err != nil {
			return ledger.Errorf(errdefs.ErrInvalidArgument, "label %s is %q, not an octal mode up to 0777",
				labelMode, text)
		}
		if err := dir.Chmod(os.FileMode(mode)); err != nil {
			return err
		}
	}

	owner := labels[labelOwner]
	if owner == "" {
		return nil
	}

	var uid, gid uint32
	if _, err := fmt.Sscanf(owner, "%d:%d", &uid, &gid); err != nil {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "label %s is %q, not UID:GID", labelOwner, owner)
	}
	return dir.Chown(int(uid), int(gid))
}

// seed copies src into the volume if it is empty. If no other container has it mounted, it stages the copy and
// renames it into place, so that a crash leaves the volume empty or complete, and no container can redirect the
// writes with a symlink.
func (s *Store) seed(ctx context.Context, name, subpath, src string) error {
	e, err := s.find(name)
	if err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if subpath != "" {
		return seedSubpath(ctx, s.dataDir(name), subpath, src)
	}
	if len(e.mountedBy) > 1 { // the others would not see a directory that is renamed into place
		if empty, err := isEmpty(src); err != nil || empty {
			return err
		}
		return seedSubpath(ctx, s.dataDir(name), ".", src)
	}

	data := s.dataDir(e.Name)
	if empty, err := isEmpty(data); err != nil || !empty {
		return err
	}
	if e.hasBacking() || !isPlainDir(data) { // cannot rename across file systems
		return copyTree(data+"/", src) // with the slash, a link's target gets the owner
	}

	tmp, err := os.MkdirTemp(s.dir, ".copy-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)

	staged := filepath.Join(tmp, dataDirName)
	if err := errors.Join(os.Mkdir(staged, 0o755), SetQuota(staged, e.Options[optionSize])); err != nil {
		return err
	}
	if err := copyTree(staged, src); err != nil {
		return err
	}

	// The new directory may be empty, and must not pass for a missing disk.
	if err := s.ForgetDisk(Info{Name: name}); err != nil {
		return err
	}

	err = durable.Rename(staged, data)
	if errors.Is(err, unix.ENOTEMPTY) || errors.Is(err, unix.EEXIST) {
		return nil // filled meanwhile
	}

	return err
}

// seedSubpath copies src into a subpath of the volume at dir, if that is an empty directory. Other containers may have
// it mounted, so it is filled in place, and in a way that their symlinks cannot redirect.
func seedSubpath(ctx context.Context, dir, subpath, src string) error {
	fd, err := openSubpath(dir, subpath)
	if err != nil {
		return nil // it may exist by the start, which reports it otherwise
	}

	target := rootfs.New(os.NewFile(uintptr(fd), subpath))
	defer target.Close()

	opened := fmt.Sprintf("/proc/self/fd/%d/", fd) // with the slash, only a directory opens
	if empty, err := isEmpty(opened); err != nil || !empty {
		return nil
	}
	if err := copyInto(ctx, target, src); err != nil {
		return err
	}

	st, err := os.Stat(src)
	if err != nil {
		return err
	}

	owner := st.Sys().(*syscall.Stat_t)
	if err := os.Chown(opened, int(owner.Uid), int(owner.Gid)); err != nil {
		return err
	}
	if err := os.Chmod(opened, st.Mode()); err != nil {
		return err
	}

	return durable.SyncTree(opened)
}

// copyInto copies the contents of the directory src into target.
func copyInto(ctx context.Context, target *rootfs.Root, src string) error {
	f, err := os.Open(src)
	if err != nil {
		return err
	}

	source := rootfs.New(f)
	defer source.Close()

	dir, err := target.OpenDir("/")
	if err != nil {
		return err
	}
	defer dir.Close()

	r, w := io.Pipe()
	var packer sync.WaitGroup
	packer.Go(func() { w.CloseWithError(source.Export(ctx, w)) })
	defer packer.Wait()
	defer r.Close()

	return dir.Unpack(ctx, r, rootfs.UnpackOptions{KeepKinds: true})
}

// copyTree copies the directory src to dst and waits until its files are on the disk.
func copyTree(dst, src string) error {
	if err := fs.CopyDir(dst, src); err != nil {
		return err
	}
	if empty, err := isEmpty(dst); err != nil || empty { // the usual case, and not worth a sync
		return err
	}

	return durable.SyncTree(dst)
}

func isEmpty(dir string) (bool, error) {
	d, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0) // a pipe would block
	if err != nil {
		return false, err
	}
	defer d.Close()

	_, err = d.Readdirnames(1)
	if errors.Is(err, io.EOF) {
		return true, nil
	}

	return false, err
}

// Edit calls edit with the folder of a volume that is no mount of another file system, for one caller at a time. It
// returns Unavailable while no container could start with the volume.
func (s *Store) Edit(name string, edit func(dir string) error) error {
	e, err := s.find(name)
	if err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.hasBacking() {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "volume %s has driver options: remove it, or mount it by name", name)
	}
	if err := s.admit(e); err != nil {
		return err
	}
	return edit(s.dataDir(name))
}
