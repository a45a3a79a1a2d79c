// Package folder keeps the node's side of a lasting ./ mount: a volume to which containers write, and into which
// deploys bring the project's files. Package filelist decides which files a delivery may touch. The volume has:
//
//	files      what containers mount: a folder, or one file
//	record     what was delivered last
//	incoming/  uploaded files that no delivery has used yet
//	trash/     the files that recent deliveries have replaced, for a rollback
//	replaced/  what pushes have replaced, and the untracked files that rollbacks have removed; Shoal never deletes it
//
// Version 0.7.0 gave an empty path a bare volume. It has the containers' files at its top, and the other names begin
// with ".shoal-". Each is created only when it is needed, so the volume of a database stays empty until that starts.
//
// The console browses any volume through this package. A named volume counts as a bare one.
//
// Containers may run meanwhile, and are not trusted: no link leads an access out of the volume.
package folder

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/filelist"
)

// Subpath is the part of a volume that containers mount, unless the volume is bare.
const Subpath = "files"

const (
	barePrefix = ".shoal-"

	recordName   = "record"
	stagedName   = "staged"
	incomingName = "incoming"
	trashName    = "trash"
	asideName    = "replaced"
)

// Folder is an open volume. Calls that change the containers' files must not overlap for one volume.
type Folder struct {
	// Mounted has the subpaths of the volume that containers mount. Such a file is overwritten, because they would go
	// on with the old one if it were replaced.
	Mounted []string

	volume *os.Root
	isBare bool
}

// Open opens the volume at dir.
func Open(dir string, isBare bool) (*Folder, error) {
	volume, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	return &Folder{volume: volume, isBare: isBare}, nil
}

// Close releases the volume.
func (f *Folder) Close() error { return f.volume.Close() }

// locate returns the path in the volume of a path in the folder.
func (f *Folder) locate(name string) string {
	if f.isBare {
		return name
	}
	return path.Join(Subpath, name)
}

// own returns the path in the volume of one of Shoal's own files.
func (f *Folder) own(name string, below ...string) string {
	if f.isBare {
		name = barePrefix + name
	}
	return path.Join(name, path.Join(below...))
}

func (f *Folder) isOwn(name string) bool { return f.isBare && strings.HasPrefix(name, barePrefix) }

// checkPath returns an error unless a path from a request or an image names something in the folder.
func (f *Folder) checkPath(name string) error {
	if !filelist.IsValidPath(name) || f.isOwn(name) {
		return fmt.Errorf("%w: path %q", ErrInvalid, name)
	}
	return nil
}

// ErrInvalid marks the errors that repeating a call cannot help.
var ErrInvalid = errors.New("invalid list of files")

// describe returns the entry of a file without its hash.
func describe(root *os.Root, at string, info fs.FileInfo) (e filelist.Entry, err error) {
	stat := info.Sys().(*syscall.Stat_t)
	e = filelist.Entry{
		Content: filelist.Other,
		Mode:    info.Mode().Perm(),
		UID:     int(stat.Uid),
		GID:     int(stat.Gid),
	}
	switch info.Mode().Type() {
	case 0:
		e.Size, e.Time = info.Size(), info.ModTime().Unix()
	case fs.ModeDir:
		e.Content = filelist.Folder
	case fs.ModeSymlink:
		var target string
		target, err = root.Readlink(at)
		e.Content = filelist.Link(target)
	}
	return e, err
}

// hashFile returns the content of an open file. It ends with ctx, since a container can make a sparse file of any size.
func hashFile(ctx context.Context, file io.Reader) (filelist.Content, error) {
	const chunk = 64 << 20

	hash := sha256.New()
	for ctx.Err() == nil {
		if _, err := io.CopyN(hash, file, chunk); errors.Is(err, io.EOF) {
			return filelist.File(hash.Sum(nil)), nil
		} else if err != nil {
			return "", err
		}
	}
	return "", context.Cause(ctx)
}

// listTree returns the entries at and below top, with paths relative to it and each folder before its content.
func listTree(ctx context.Context, root *os.Root, top string, wantsHashes bool) (all []filelist.Entry, err error) {
	err = walk(ctx, root, top, func(at string, info fs.FileInfo) error {
		if len(all) == filelist.MaxEntries {
			return fmt.Errorf("%w: more than %d files", ErrInvalid, filelist.MaxEntries)
		}

		e, err := describe(root, at, info)
		if err == nil && wantsHashes && info.Mode().IsRegular() {
			e.Content, err = hashAt(ctx, root, at)
		}
		if err == nil && (e.Content != filelist.Other || info.Mode().IsRegular()) {
			e.Path, _ = filelist.Below(top, at)
			all = append(all, e)
		}
		return err
	})
	return all, err
}

func hashAt(ctx context.Context, root *os.Root, at string) (filelist.Content, error) {
	file, err := openRegular(root, at, os.O_RDONLY)
	if err != nil {
		return "", err
	}
	defer file.Close()

	return hashFile(ctx, file)
}

// walk visits a tree, each folder before its content. It skips what is missing, or is removed meanwhile.
func walk(ctx context.Context, root *os.Root, at string, visit func(string, fs.FileInfo) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	info, err := root.Lstat(at)
	if err == nil {
		err = visit(at, info)
	}

	var children []string
	if err == nil && info.IsDir() {
		children, err = readNames(root, at)
	}
	for _, child := range children {
		if err := walk(ctx, root, path.Join(at, child), visit); err != nil {
			return err
		}
	}

	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.SkipDir) {
		return nil
	}
	return err
}

func readNames(root *os.Root, at string) ([]string, error) {
	dir, err := root.OpenFile(at, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	return dir.Readdirnames(0)
}

// openRegular opens a file, and never a pipe or a device that a container has put in its place.
func openRegular(root *os.Root, at string, flag int) (*os.File, error) {
	handle, err := root.OpenFile(at, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer handle.Close()

	if info, err := handle.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, cmp.Or(err, fmt.Errorf("%s is not a regular file", at))
	}
	return reopen(handle, flag)
}

func reopen(handle *os.File, flag int) (*os.File, error) {
	return os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", handle.Fd()), flag, 0)
}
