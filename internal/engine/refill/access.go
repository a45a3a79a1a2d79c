package refill

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// access is the mode and the owner of an entry of the source. The owner 0:0 stands for the volume's owner.
type access struct {
	Mode     fs.FileMode
	UID, GID int
}

func accessOf(info fs.FileInfo) access {
	uid, gid := ownerOf(info)
	return access{Mode: info.Mode().Perm(), UID: uid, GID: gid}
}

func (a access) isRoots() bool { return a.UID == 0 && a.GID == 0 }

// listUnusualAccess returns the part of f.access that the record needs. Older sources had only the other values.
func (f *filler) listUnusualAccess() map[string]access {
	unusual := maps.Clone(f.access)
	maps.DeleteFunc(unusual, func(_ string, a access) bool { return a.isRoots() && (a.Mode == 0o644 || a.Mode == 0o755) })
	return unusual
}

// applyAccessChanges passes on each chmod and chown in the source. Elsewhere, those of containers stay.
func (f *filler) applyAccessChanges(ctx context.Context) error {
	unusual := f.listUnusualAccess()
	for _, name := range slices.Sorted(maps.Keys(f.access)) {
		next, isUnusual := unusual[name]
		last, wasUnusual := f.last.Access[name]
		if next == last && isUnusual == wasUnusual {
			continue
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		file, err := f.openEntry(name)
		if err != nil {
			continue // a container has removed the entry, or put a link in its place
		}

		err = f.setAccess(file, f.access[name])
		if err == nil && next.isRoots() && !last.isRoots() {
			err = file.Chown(f.uid, f.gid)
		}
		file.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// openEntry opens a file or a folder of the volume.
func (f *filler) openEntry(name string) (*os.File, error) {
	info, err := f.volume.Lstat(name)
	switch {
	case err != nil:
		return nil, err
	case info.IsDir():
		return f.volume.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	case info.Mode().IsRegular():
		return openRegular(f.volume, name)
	}
	return nil, fs.ErrInvalid
}

func (f *filler) setAccess(file *os.File, a access) error {
	if a.isRoots() && f.uid != 0 {
		a.UID, a.GID = f.uid, f.gid
	}
	if err := file.Chmod(a.Mode); err != nil || a.isRoots() {
		return err
	}
	return file.Chown(a.UID, a.GID)
}

// HandOverPrivate gives a user those of root's entries in the tree at dir/top that only root can read or run. A
// read-only mount needs no more, and each change of an owner copies a file out of its image.
func HandOverPrivate(ctx context.Context, dir, top string, uid, gid int) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	return walk(ctx, root, top, func(name string, info fs.FileInfo) error {
		const readAndRun = 0o5
		a := accessOf(info)
		if isPrivate := (a.Mode>>6)&^a.Mode&readAndRun != 0; !isPrivate || !a.isRoots() {
			return nil
		}
		return root.Lchown(name, uid, gid)
	})
}
