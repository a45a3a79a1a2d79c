package rootfs

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

// Layers holds the directories of an overlay mount: the writable layer and the image layers, topmost first.
type Layers struct {
	Upper string
	Lower []string
	// Hidden lists the mount points that the engine creates in Upper. They do not count as changes while empty, and
	// neither do directories that contain nothing else.
	Hidden []string
}

// Changes lists the differences from the lower layers, parents first. As in Docker, a directory counts as modified if
// its mode or owner changed or it contains a change.
func (l Layers) Changes(ctx context.Context) ([]container.FilesystemChange, error) {
	upper, err := openDirFD(l.Upper)
	if err != nil {
		return nil, err
	}
	defer unix.Close(upper)

	c := comparer{ctx: ctx, hidden: map[string]bool{}}
	for _, p := range l.Hidden {
		for ; p != "/" && p != "."; p = path.Dir(p) {
			c.hidden[p] = true
		}
	}

	var lower []int
	defer func() { closeAll(lower) }()
	for _, dir := range l.Lower {
		fd, err := openDirFD(dir)
		if err != nil {
			return nil, err
		}

		lower = append(lower, fd)
	}

	if err := c.compareDir(upper, lower, "/", 0); err != nil {
		return nil, err
	}

	slices.SortFunc(c.changes, func(a, b container.FilesystemChange) int { return strings.Compare(a.Path, b.Path) })
	return c.changes, nil
}

func openDirFD(dir string) (int, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	return fd, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}

type comparer struct {
	ctx     context.Context
	hidden  map[string]bool
	changes []container.FilesystemChange
}

// lowerEntry is a file as seen through the lower layers.
type lowerEntry struct {
	st   unix.Stat_t
	fd   int   // O_PATH descriptor in the topmost layer that has the file
	dirs []int // for a directory, its descriptors in all merged layers, starting with fd
}

func (e *lowerEntry) close() {
	if e == nil {
		return
	}
	if e.dirs == nil {
		unix.Close(e.fd)
	}
	closeAll(e.dirs)
}

// compareDir compares a directory in the upper layer with its counterparts in the lower layers.
func (c *comparer) compareDir(upper int, lower []int, fullPath string, depth int) error {
	if depth >= maxDepth {
		return fmt.Errorf("%s is more than %d directories deep", fullPath, maxDepth)
	}

	return forEachName(upper, func(name string) error {
		if c.ctx.Err() != nil {
			return context.Cause(c.ctx)
		}

		fd, err := openat2(upper, name, unix.O_PATH|unix.O_NOFOLLOW, resolveNoSymlinks)
		if isVanished(err) {
			return nil
		}
		if err != nil {
			return err
		}
		defer unix.Close(fd)

		original, err := lookupLower(lower, name)
		if err != nil {
			return err
		}
		defer original.close()

		return c.compareEntry(fd, original, path.Join(fullPath, name), depth)
	})
}

func (c *comparer) compareEntry(fd int, original *lowerEntry, fullPath string, depth int) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}

	if isWhiteout(&st) {
		if original != nil {
			c.add(container.ChangeDelete, fullPath)
		}

		return nil
	}

	for _, attr := range []string{"trusted.overlay.redirect", "trusted.overlay.metacopy"} {
		if _, err := unix.Getxattr(procPath(fd), attr, nil); err == nil {
			return ledger.Errorf(errdefs.ErrNotImplemented,
				"%s was moved by an overlay with redirect_dir or metacopy, which are not supported", fullPath)
		}
	}

	begin := len(c.changes)
	switch {
	case original == nil:
		c.add(container.ChangeAdd, fullPath)
	case statDiffers(&original.st, &st) || readCapability(fd) != readCapability(original.fd):
		c.add(container.ChangeModify, fullPath)
	}

	childrenBegin := len(c.changes)
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		opaque := isOpaque(fd)
		var lower []int
		if original != nil && !opaque {
			lower = original.dirs
		}

		if original != nil && opaque {
			if err := c.addOpaqueDeletions(fd, original.dirs, fullPath); err != nil {
				return err
			}

			lower = original.dirs
		}

		if err := c.compareDir(fd, lower, fullPath, depth+1); err != nil {
			return err
		}

		if childrenBegin == begin && len(c.changes) > childrenBegin {
			c.changes = slices.Insert(c.changes, begin,
				container.FilesystemChange{Kind: container.ChangeModify, Path: fullPath})
		}
	} else if st.Size > 0 {
		return nil
	}

	if original == nil && c.hidden[fullPath] && len(c.changes) == childrenBegin {
		c.changes = c.changes[:begin]
	}

	return nil
}

func (c *comparer) add(kind container.ChangeType, fullPath string) {
	c.changes = append(c.changes, container.FilesystemChange{Kind: kind, Path: fullPath})
}

// addOpaqueDeletions records the files that vanished because a directory was removed and recreated.
func (c *comparer) addOpaqueDeletions(upper int, lower []int, fullPath string) error {
	seen := map[string]bool{}
	for _, dir := range lower {
		err := forEachName(dir, func(name string) error {
			if seen[name] {
				return nil
			}

			seen[name] = true
			var st unix.Stat_t
			if unix.Fstatat(upper, name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil {
				return nil // handled by compareDir
			}

			original, err := lookupLower(lower, name)
			if err != nil || original == nil {
				return err
			}

			original.close()
			c.add(container.ChangeDelete, path.Join(fullPath, name))
			return nil
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// lookupLower looks up name in the lower layers' directories. It returns nil if it does not exist there.
func lookupLower(lower []int, name string) (*lowerEntry, error) {
	var original *lowerEntry
	for _, dir := range lower {
		fd, err := openat2(dir, name, unix.O_PATH|unix.O_NOFOLLOW, resolveNoSymlinks)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}

		var st unix.Stat_t
		if err == nil {
			err = unix.Fstat(fd, &st)
		}
		if err != nil {
			original.close()
			return nil, err
		}

		isDir := st.Mode&unix.S_IFMT == unix.S_IFDIR
		if isWhiteout(&st) || original != nil && !isDir {
			unix.Close(fd)
			return original, nil
		}

		if original == nil {
			original = &lowerEntry{st: st, fd: fd}
		}

		if !isDir {
			return original, nil
		}

		original.dirs = append(original.dirs, fd)
		if isOpaque(fd) {
			return original, nil
		}
	}

	return original, nil
}

func isWhiteout(st *unix.Stat_t) bool { return st.Mode&unix.S_IFMT == unix.S_IFCHR && st.Rdev == 0 }

// isOpaque reports whether an overlay directory hides its counterparts in lower layers.
func isOpaque(fd int) bool {
	var b [1]byte
	n, err := unix.Getxattr(procPath(fd), "trusted.overlay.opaque", b[:])
	return err == nil && n == 1 && b[0] == 'y'
}

// statDiffers reports whether two files differ in the attributes that Docker compares.
func statDiffers(a, b *unix.Stat_t) bool {
	if a.Mode != b.Mode || a.Uid != b.Uid || a.Gid != b.Gid || a.Rdev != b.Rdev {
		return true
	}
	if a.Mode&unix.S_IFMT == unix.S_IFDIR {
		return false
	}

	// Layer archives truncate times to seconds.
	sameTime := a.Mtim.Sec == b.Mtim.Sec && (a.Mtim.Nsec == b.Mtim.Nsec || a.Mtim.Nsec == 0 || b.Mtim.Nsec == 0)
	return a.Size != b.Size || !sameTime
}

// Archive writes changes to w as an image layer.
func (l Layers) Archive(ctx context.Context, w io.Writer, changes []container.FilesystemChange) error {
	dir, err := os.Open(l.Upper)
	if err != nil {
		return err
	}
	defer dir.Close()

	pk := newPacker(ctx, w)
	for _, c := range changes {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		name := c.Path[1:]
		if c.Kind == container.ChangeDelete {
			h := &tar.Header{
				Typeflag: tar.TypeReg,
				Name:     path.Join(path.Dir(name), ".wh."+path.Base(name)),
				Mode:     0o600,
			}
			if err := pk.tw.WriteHeader(h); err != nil {
				return err
			}

			continue
		}

		if err := pk.addChanged(int(dir.Fd()), name); err != nil && !isVanished(err) {
			return err
		}
	}

	return pk.tw.Close()
}

func (pk *packer) addChanged(dir int, name string) error {
	fd, err := openat2(dir, name, unix.O_PATH|unix.O_NOFOLLOW, resolveNoSymlinks)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if isWhiteout(&st) { // removed since it was listed, so leave it out of the layer
		return nil
	}

	return pk.addEntry(fd, &st, name)
}
