package sweep

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// MountsIn returns the mount points at and below path, parents first. It follows links in path's directory, but not
// path itself, which may also be on a file server that hangs.
func MountsIn(path string) ([]string, error) {
	dir, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(filepath.Join(dir, filepath.Base(path))))

	var points []string
	for _, m := range mounts {
		points = append(points, m.Mountpoint)
	}
	slices.Sort(points)
	return points, err
}

// Unmount detaches all mounts at and below path.
func Unmount(path string) error {
	return unmountAll(func() ([]string, error) { return MountsIn(path) })
}

// unmountAll detaches the mounts that list returns, also those that others have covered.
func unmountAll(list func() ([]string, error)) error {
	for before := -1; ; {
		points, err := list()
		if err != nil || len(points) == 0 {
			return err
		}
		if len(points) == before {
			return fmt.Errorf("cannot unmount %s: reboot", points[0])
		}

		before = len(points)
		for _, point := range points {
			// Private first, or unmounting a recursive bind would spread to its source.
			if unix.Mount("", point, "", unix.MS_PRIVATE|unix.MS_REC, "") == nil {
				_ = unix.Unmount(point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // the next round shows a failure
			}
		}
	}
}

// DeleteTree deletes a directory, but nothing that is mounted in it or that a link leads to. If the directory is a
// mount point itself, it is emptied. If it is a link, nothing is deleted.
func DeleteTree(dir string) error {
	info, err := os.Lstat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || !info.IsDir() {
		return err
	}

	dir, err = filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}

	err = unmountAll(func() ([]string, error) {
		points, err := MountsIn(dir)
		return slices.DeleteFunc(points, func(p string) bool { return !strings.HasPrefix(p, dir+"/") }), err
	})
	if err != nil {
		return err
	}

	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	if err != nil {
		return err
	}

	if err := os.Remove(dir); !errors.Is(err, unix.EBUSY) {
		return err
	}
	return nil
}
