// Package durable changes files so that the changes survive a power cut, and gives JSON files a format version.
//
// When a function returns nil, its change is on the disk. A crash before that leaves the old state or the new one.
// The package knows nothing of what the files mean. It is linked into the shim, so it keeps its imports small.
package durable

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// TempSuffix ends the name of a file while it is written. A crash may leave one, which the next write replaces.
const TempSuffix = ".tmp"

// Write replaces the file at path with what fill writes. It costs two syncs. Calls for one path must not overlap.
func Write(path string, perm fs.FileMode, fill func(io.Writer) error) error {
	tmp := path + TempSuffix
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, perm)
	if err != nil {
		return err
	}

	err = fill(f)
	if err == nil {
		err = syncFile(f)
	}

	err = errors.Join(err, f.Close())
	if err == nil {
		err = Rename(tmp, path)
	}
	if err != nil {
		_ = os.Remove(tmp) // already gone if only the last sync failed
	}

	return err
}

// WriteFile replaces the file at path with data that only its owner can read; see [Write].
func WriteFile(path string, data []byte) error {
	return Write(path, 0o600, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// Rename moves a file or directory whose content is already on the disk. Unlike [os.Rename], it replaces an empty
// directory.
func Rename(from, to string) error {
	if err := unix.Rename(from, to); err != nil {
		return &os.LinkError{
			Op:  "rename",
			Old: from,
			New: to,
			Err: err,
		}
	}

	err := syncParent(to)
	if err != nil || filepath.Dir(from) == filepath.Dir(to) {
		return err
	}

	return syncParent(from)
}

// Remove deletes the file at path, if there is one.
func Remove(path string) error {
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	return syncParent(path)
}

// MkdirAll creates a directory and its missing parents.
func MkdirAll(dir string, perm fs.FileMode) error {
	dir = filepath.Clean(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return os.MkdirAll(dir, perm) // fails unless it is a directory
	}

	if err := MkdirAll(filepath.Dir(dir), perm); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, perm); err != nil {
		return err
	}

	return syncParent(dir)
}

// SyncTree puts everything below dir on the disk. It syncs the whole file system, which is faster than syncing many
// files one by one.
func SyncTree(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()

	notify(dir, true)
	if err := unix.Syncfs(int(d.Fd())); err != nil {
		return &os.PathError{Op: "syncfs", Path: dir, Err: err}
	}

	return nil
}

func syncParent(path string) error {
	d, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}

	return errors.Join(syncFile(d), d.Close())
}

func syncFile(f *os.File) error {
	notify(f.Name(), false)
	return f.Sync()
}

var observer atomic.Pointer[func(path string, tree bool)]

// Observe calls f before every sync in this process until stop is called, so that package durabletest can simulate
// power cuts. tree is true if the sync covers everything below path. There is one observer at a time.
func Observe(f func(path string, tree bool)) (stop func()) {
	observer.Store(&f)
	return func() { observer.CompareAndSwap(&f, nil) }
}

func notify(path string, tree bool) {
	if f := observer.Load(); f != nil {
		(*f)(path, tree)
	}
}
