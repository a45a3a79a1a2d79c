// Package onefs deletes directory trees without crossing a mount. [os.RemoveAll] erases whatever is mounted in a tree,
// and only then fails at the mount point.
package onefs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// MountError says that a tree was not deleted completely, because something is mounted in it.
type MountError struct{ Path string }

func (e *MountError) Error() string {
	return "a disk or folder is mounted at " + e.Path + ": unmount it first"
}

// RemoveAll is like [os.RemoveAll], but stops with a [MountError] at the first mount point, which may be path itself.
// A bind mount of the same file system counts too.
func RemoveAll(path string) error {
	path = filepath.Clean(path)
	parent, err := unix.Open(filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return describeError(path, err)
	}
	defer unix.Close(parent)

	return removeAt(parent, filepath.Base(path), path)
}

// removeAt removes the entry name of the directory parent. path is only for errors.
func removeAt(parent int, name, path string) error {
	err := unix.Unlinkat(parent, name, 0)
	if !errors.Is(err, unix.EISDIR) {
		return describeError(path, err)
	}

	fd, err := unix.Openat2(parent, name, &unix.OpenHow{
		Flags:   unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_NO_XDEV,
	})
	if err != nil {
		return describeError(path, err)
	}

	dir := os.NewFile(uintptr(fd), path)
	defer dir.Close()

	// All names are read first, because a directory that shrinks while it is read may skip some.
	names, err := dir.Readdirnames(0)
	if err != nil {
		return describeError(path, err)
	}
	for _, child := range names {
		if err := removeAt(fd, child, filepath.Join(path, child)); err != nil {
			return err
		}
	}

	return describeError(path, unix.Unlinkat(parent, name, unix.AT_REMOVEDIR))
}

func describeError(path string, err error) error {
	switch {
	case err == nil, errors.Is(err, unix.ENOENT):
		return nil
	case errors.Is(err, unix.EXDEV), errors.Is(err, unix.EBUSY):
		return &MountError{path}
	}
	return &fs.PathError{Op: "remove", Path: path, Err: err}
}
