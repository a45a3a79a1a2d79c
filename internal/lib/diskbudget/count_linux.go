package diskbudget

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// maxDepth bounds the open directories of a count, since a container can nest directories without end.
	maxDepth = 256
	// namesPerRead bounds the memory for a large directory.
	namesPerRead = 512
	statxMask    = unix.STATX_TYPE | unix.STATX_NLINK | unix.STATX_INO | unix.STATX_BLOCKS
)

// Count returns the allocated bytes and the inodes below root, by account. Like "du -x", it counts a file with several
// names once, and does not follow symbolic links or enter mounts. It skips files that vanish meanwhile.
func Count(ctx context.Context, root string, layout Layout) (map[Account]Amount, error) {
	dir, err := os.Open(root)
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	c := counter{layout: layout, totals: map[Account]Amount{}, linked: map[uint64]bool{}}
	if err := unix.Statx(int(dir.Fd()), "", unix.AT_EMPTY_PATH, statxMask, &c.root); err != nil {
		return nil, &os.PathError{Op: "statx", Path: root, Err: err}
	}
	return c.totals, c.countDir(ctx, dir, Account{Category: InOther}, 0)
}

type counter struct {
	layout Layout
	root   unix.Statx_t
	totals map[Account]Amount
	linked map[uint64]bool // the counted inodes that have several names
}

func (c *counter) countDir(ctx context.Context, dir *os.File, account Account, depth int) error {
	for ctx.Err() == nil {
		names, err := dir.Readdirnames(namesPerRead)
		if errors.Is(err, io.EOF) || errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}

		for _, name := range names {
			if err := c.countEntry(ctx, dir, name, account, depth); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

func (c *counter) countEntry(ctx context.Context, dir *os.File, name string, account Account, depth int) error {
	// AT_STATX_DONT_SYNC keeps the dead server of a network volume from blocking the count.
	const flags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT | unix.AT_STATX_DONT_SYNC
	var st unix.Statx_t
	if unix.Statx(int(dir.Fd()), name, flags, statxMask, &st) != nil || c.isMount(&st) || c.linked[st.Ino] {
		return nil
	}

	path, isDir := filepath.Join(dir.Name(), name), st.Mode&unix.S_IFMT == unix.S_IFDIR
	if own, ok := c.layout[path]; ok {
		account = own
	}
	if !isDir && st.Nlink > 1 {
		c.linked[st.Ino] = true
	}

	total := c.totals[account]
	c.totals[account] = Amount{Bytes: total.Bytes + int64(st.Blocks)*512, Inodes: total.Inodes + 1}
	if !isDir || depth == maxDepth {
		return nil
	}

	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return nil // removed or replaced since the statx
	}
	if err != nil {
		return &os.PathError{Op: "open", Path: path, Err: err}
	}

	child := os.NewFile(uintptr(fd), path)
	defer child.Close()
	return c.countDir(ctx, child, account, depth+1)
}

func (c *counter) isMount(st *unix.Statx_t) bool {
	isOtherDevice := st.Dev_major != c.root.Dev_major || st.Dev_minor != c.root.Dev_minor
	return isOtherDevice || st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}
