package refill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"syscall"

	"golang.org/x/sys/unix"
)

// HandOver gives a user what belongs to root in the tree at dir/top, unless its top has another owner already.
func HandOver(ctx context.Context, dir, top string, uid, gid int) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	if info, err := root.Lstat(top); err != nil || !BelongsToRoot(info) {
		return err
	}

	return walk(ctx, root, top, func(name string, info fs.FileInfo) error {
		if !accessOf(info).isRoots() { // a group other than root's was chosen on purpose
			return nil
		}
		return root.Lchown(name, uid, gid)
	})
}

// BelongsToRoot reports whether a file's owner is 0.
func BelongsToRoot(info fs.FileInfo) bool {
	uid, _ := ownerOf(info)
	return uid == 0
}

func ownerOf(info fs.FileInfo) (uid, gid int) {
	stat := info.Sys().(*syscall.Stat_t)
	return int(stat.Uid), int(stat.Gid)
}

// walk visits a tree, each folder after its content. It skips what is removed meanwhile.
func walk(ctx context.Context, root *os.Root, name string, visit func(string, fs.FileInfo) error) error {
	info, err := root.Lstat(name)
	switch {
	case err != nil:
		return err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !info.IsDir():
		return visit(name, info)
	}

	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}

	children, err := dir.Readdirnames(0)
	dir.Close()
	if err != nil {
		return err
	}

	for _, child := range children {
		if err := walk(ctx, root, path.Join(name, child), visit); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return visit(name, info)
}

// openRegular opens a file for reading, and never a pipe or a device that a container has put in its place.
func openRegular(root *os.Root, name string) (*os.File, error) {
	handle, err := root.OpenFile(name, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer handle.Close()

	if info, err := handle.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, cmp.Or(err, fmt.Errorf("%s is not a regular file", name))
	}
	return os.Open(fmt.Sprintf("/proc/self/fd/%d", handle.Fd()))
}
