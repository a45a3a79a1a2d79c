package folder

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/filelist"
)

// ErrMissing marks the error for a path that a user has named, and that the folder lacks.
var ErrMissing = errors.New("no such file or folder")

// find returns what the folder has at a path. It follows no link on the way there.
func (f *Folder) find(name string) (fs.FileInfo, error) {
	if err := f.checkPath(name); err != nil {
		return nil, err
	}

	info, err := f.volume.Lstat(f.locate(name))
	isBlocked := name != "." && f.newProber(nil).findObstacle(path.Dir(name)) != ""
	if isBlocked || errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %q", ErrMissing, name)
	}
	return info, err
}

// List returns the entry at a path and, for a folder, a page of its content.
func (f *Folder) List(ctx context.Context, q filelist.PageQuery) (page filelist.Page, _ error) {
	info, err := f.find(q.Path)
	if err != nil {
		return page, err
	}

	at := f.locate(q.Path)
	page.Entry, err = f.describeListed(q.Path, info)
	if info.Mode().IsRegular() && info.Size() <= filelist.MaxEditedSize {
		page.Entry.Content, err = hashAt(ctx, f.volume, at)
	}
	if err != nil || !info.IsDir() {
		return page, err
	}

	children, err := f.findChildren(ctx, q)
	if err != nil {
		return page, err
	}

	page.Total = len(children)
	children = children[min(max(q.Offset, 0), len(children)):]
	for _, child := range children[:min(filelist.PageSize, len(children))] {
		info, err := f.volume.Lstat(path.Join(at, child.name))
		if err != nil {
			continue // a container has removed it meanwhile
		}

		e, _ := f.describeListed(path.Join(q.Path, child.name), info) // only a link's target can be missing
		page.Children = append(page.Children, e)
	}
	return page, nil
}

func (f *Folder) describeListed(name string, info fs.FileInfo) (filelist.Entry, error) {
	e, err := describe(f.volume, f.locate(name), info)
	e.Path, e.Time = name, info.ModTime().Unix()
	if isSpecial(info) {
		e.Content = filelist.Special
	}
	return e, err
}

func isSpecial(info fs.FileInfo) bool { return info.Mode().Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 }

// childName is a name in a folder. Its rank is 0 for a folder, and otherwise 1.
type childName struct {
	name string
	rank int
}

// findChildren returns the names in a folder that match the query, sorted with the folders first.
func (f *Folder) findChildren(ctx context.Context, q filelist.PageQuery) (found []childName, _ error) {
	handle, err := f.volume.OpenFile(f.locate(q.Path), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer handle.Close()

	// A file of an os.Root would call lstat for each name.
	dir, err := reopen(handle, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	const batchSize = 4096
	filter := strings.ToLower(q.Filter)
	for err == nil {
		var batch []fs.DirEntry
		batch, err = dir.ReadDir(batchSize)
		for _, d := range batch {
			isOwn := q.Path == "." && f.isOwn(d.Name())
			if isOwn || !strings.Contains(strings.ToLower(d.Name()), filter) {
				continue
			}

			child := childName{name: d.Name()}
			if !d.IsDir() {
				child.rank = 1
			}
			found = append(found, child)
		}

		if len(found) > filelist.MaxEntries {
			return nil, fmt.Errorf("%w: more than %d files: filter them by name", ErrInvalid, filelist.MaxEntries)
		}
		err = cmp.Or(context.Cause(ctx), err)
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}

	slices.SortFunc(found, func(a, b childName) int { return cmp.Or(a.rank-b.rank, strings.Compare(a.name, b.name)) })
	return found, nil
}

// SendTree writes the entries at and below a path as a tar archive, in which that path is called top. It leaves out
// sockets, pipes and devices.
func (f *Folder) SendTree(ctx context.Context, w io.Writer, name, top string) error {
	if _, err := f.find(name); err != nil {
		return err
	}

	archive := tar.NewWriter(w)
	err := walk(ctx, f.volume, f.locate(name), func(at string, info fs.FileInfo) error {
		switch {
		case f.isOwn(at):
			return fs.SkipDir
		case isSpecial(info):
			return nil
		}

		relative, _ := filelist.Below(f.locate(name), at)
		return f.sendEntry(archive, path.Join(top, relative), at, info)
	})
	if err != nil {
		return err
	}
	return archive.Close()
}

// ReceiveFile stores the content of one file for [Folder.Save], and returns its entry.
func (f *Folder) ReceiveFile(name string, content io.Reader) (e filelist.Entry, _ error) {
	if err := f.checkPath(name); err != nil {
		return e, err
	}
	if err := f.volume.MkdirAll(f.own(incomingName), 0o700); err != nil {
		return e, err
	}

	part := f.own(incomingName, rand.Text()+partSuffix)
	file, err := f.volume.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return e, err
	}
	defer file.Close()
	defer f.removeOwn(part)

	hash := sha256.New()
	size, err := io.CopyBuffer(io.MultiWriter(eagerWriter{file}, hash), content, make([]byte, copyBufferSize))
	if err != nil {
		return e, err
	}
	if err := file.Sync(); err != nil {
		return e, err
	}

	e = filelist.Entry{Path: name, Content: filelist.File(hash.Sum(nil)), Size: size}
	return e, f.volume.Rename(part, f.own(incomingName, e.Key()))
}

// removeOwn removes one of Shoal's own files, and the folders above it that are then empty. A program may fail on a
// folder in its volume that it cannot read.
func (f *Folder) removeOwn(at string) {
	for ; at != "."; at = path.Dir(at) {
		_ = f.volume.Remove(at) // it may be gone, or have other files
	}
}

// ErrChanged marks the error of a save that has found something other than what its user saw.
var ErrChanged = errors.New("nothing was saved")

// Save puts a received file in its place if that still holds the expected content, or any file for [filelist.Other].
// The file keeps the owner and the mode of the one that it replaces. A new one belongs to the owner of its folder.
// Like a push, it counts as a container's write.
func (f *Folder) Save(ctx context.Context, e filelist.Entry, expected filelist.Content) error {
	defer f.removeOwn(f.own(incomingName, e.Key()))

	parent, err := f.find(path.Dir(e.Path))
	if err != nil {
		return err
	}

	present, err := f.newProber(nil).probe(ctx, e.Path)
	if err != nil {
		return err
	}
	if reason := judgeSave(e.Path, present, expected); reason != "" {
		return fmt.Errorf("%w: %q %s", ErrChanged, e.Path, reason)
	}

	w := f.newWriter(origin{}, filelist.Owner{})
	w.owner, w.setsAllAside = ownerOf(parent), true
	e.Mode, present.Companions = 0o644, nil
	if present.Content != filelist.Absent {
		e.Mode = present.Mode
	}

	if err := w.write(filelist.Step{Change: filelist.Change{To: e}, Present: present}); err != nil {
		return err
	}
	if err := durable.SyncTree(f.volume.Name()); err != nil {
		return err
	}

	// A container may have opened the old file between the probe and the rename. Only then is that file kept.
	kept := w.locateAside(e.Path)
	if old, err := openRegular(f.volume, kept, os.O_RDONLY); err == nil {
		defer old.Close()

		isOpen := isOpenForWriting(old)
		if content, _ := hashFile(ctx, old); isOpen || content != present.Content {
			return fmt.Errorf("%q was saved while a container wrote to it: the volume has that version at %q",
				e.Path, kept)
		}
		f.removeOwn(kept)
	}
	return nil
}

// judgeSave returns why a file must not be saved, worded to follow its path, or "".
func judgeSave(name string, p filelist.Present, expected filelist.Content) (reason string) {
	journal := slices.IndexFunc(p.Companions, func(other string) bool { return strings.HasPrefix(other, name+"-") })
	switch {
	case p.Obstacle != "":
		return "is not in a folder"
	case p.Content != filelist.Absent && !p.Content.IsFile():
		return "is not a regular file"
	case expected == filelist.Absent && p.Content != filelist.Absent:
		return "exists already"
	case expected.IsFile() && p.Content != expected:
		return "has changed since it was opened"
	case p.IsOpen:
		return "is open for writing in a container: stop its service first"
	case !expected.IsFile() && journal >= 0: // a text that the user has read is no database
		return fmt.Sprintf("belongs with %q, which may be its journal: move that away first", p.Companions[journal])
	}
	return ""
}
