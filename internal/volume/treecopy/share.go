package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// A copy that never changes again can lend its files to the next one, by hard links. The next copy then takes only the
// room of the changed files. It replaces a shared file before it changes anything in it, even its mode or its time.

var errSharesFiles = errors.New("the copy shares files with another, and can take no further passes")

// sharedFiles holds the names that a tree has for each shared regular file, by inode. A name may have gone to another
// file since.
type sharedFiles map[uint64][]string

// StartFrom gives an empty copy the tree of the complete copy in dir, which nothing may write to any more. The copy
// takes passes only until it is committed or opened again. After an error, the caller must remove it.
func (c *Copy) StartFrom(ctx context.Context, dir string) error {
	var earlier record
	if err := recordFormat.Read(filepath.Join(dir, recordFileName), &earlier); err != nil {
		return err
	}
	if earlier.Version == nil || earlier.Journal > 0 {
		return fmt.Errorf("the copy in %s is not complete", dir)
	}
	if err := c.save(record{SharesFiles: true}); err != nil {
		return err
	}

	shared, err := linkTree(ctx, TreeDir(dir), c.Dir())
	if err != nil {
		return err
	}

	// Its owner renames a copy before deleting the files, so a tree whose record is still there was whole.
	if ReadVersion(dir) == nil {
		return fmt.Errorf("the copy in %s was removed meanwhile", dir)
	}

	c.shared, c.last, c.isUnsynced = shared, Pass{index: earlier.Index}, true
	return nil
}

// linkTree creates the directories of one tree in another, and links all other files.
func linkTree(ctx context.Context, fromDir, toDir string) (sharedFiles, error) {
	from, err := openRoot(fromDir)
	if err != nil {
		return nil, err
	}
	defer from.close()

	to, err := openRoot(toDir)
	if err != nil {
		return nil, err
	}
	defer to.close()

	x := newIndex(0)
	defer x.release()
	if _, err := scan(ctx, from, x); err != nil {
		return nil, err
	}

	shared := sharedFiles{}
	for _, e := range x.entries {
		link := linkFile
		if e.kind == unix.S_IFDIR {
			link = copyDirectory
		}
		if err := errors.Join(link(from, to, e), context.Cause(ctx)); err != nil {
			return nil, fmt.Errorf("linking %q: %w", e.path, err)
		}

		if e.kind == unix.S_IFREG {
			shared[e.inode] = append(shared[e.inode], e.path)
		}
	}

	// Each new name has changed the time of its directory.
	for _, e := range x.entries {
		if e.kind != unix.S_IFDIR {
			continue
		}
		if err := to.setTime(e.path, e.mtime); err != nil {
			return nil, err
		}
	}
	return shared, nil
}

func linkFile(from, to *root, e *entry) error {
	fromDir, base, err := from.parent(e.path)
	if err != nil {
		return err
	}

	toDir, _, err := to.parent(e.path)
	if err != nil {
		return err
	}
	return unix.Linkat(fromDir, base, toDir, base, 0)
}

// copyDirectory creates a directory with the metadata of the original, and without its files.
func copyDirectory(from, to *root, e *entry) error {
	var st unix.Stat_t
	original, err := from.openEntry(e, &st)
	if err != nil {
		return err
	}
	defer unix.Close(original.fd)

	h, err := from.readHeader(e, original, &st)
	if err != nil {
		return err
	}

	open := to.create
	if e.path == "." {
		open = to.openForUpdate
	}

	fd, err := open(h)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	return to.setMetadata(file{fd: fd}, h)
}

// prepareUpdate makes sure that the file which the pass is about to update is the tree's own. isNeeded is false if the
// file is shared and the update would change nothing: a source sends every file whose stat it cannot trust.
func (a *applier) prepareUpdate(h *header) (isNeeded bool, _ error) {
	if len(a.shared) == 0 || h.mode&unix.S_IFMT != unix.S_IFREG {
		return true, nil
	}

	e, err := a.root.statEntry(h.path)
	if err != nil || e.kind != unix.S_IFREG || a.shared[e.inode] == nil {
		return true, err
	}

	var st unix.Stat_t
	f, err := a.root.openEntry(e, &st)
	if err != nil {
		return false, err
	}
	defer unix.Close(f.fd)

	present, err := a.root.readHeader(e, f, &st)
	if err != nil {
		return false, err
	}
	if a.in.peek() == opClose && present.equal(h) {
		return false, nil
	}

	names := a.shared[e.inode]
	delete(a.shared, e.inode)
	return true, a.unshare(f, e, names)
}

// unshare puts a file with the same content in the place of the shared file f, under all of its names. The update that
// follows gives it its metadata.
func (a *applier) unshare(f file, e *entry, names []string) error {
	err := a.root.keepingParentTime(e.path, func() error {
		fd, err := a.root.create(&header{path: e.path, mode: unix.S_IFREG})
		if err != nil {
			return err
		}
		defer unix.Close(fd)

		return copyContent(fd, f.fd, e.size)
	})
	if err != nil {
		return err
	}

	for _, name := range names {
		if other, err := a.root.statEntry(name); err != nil || other.inode != e.inode {
			continue // a pass has deleted or replaced it
		}
		if err := a.root.keepingParentTime(name, func() error { return a.root.link(e.path, name) }); err != nil {
			return err
		}
	}
	return nil
}

// noteLink adds a new name to those of a shared file.
func (a *applier) noteLink(name string) error {
	if len(a.shared) == 0 {
		return nil
	}

	e, err := a.root.statEntry(name)
	if err == nil && a.shared[e.inode] != nil {
		a.shared[e.inode] = append(a.shared[e.inode], name)
	}
	return err
}

func (r *root) statEntry(name string) (*entry, error) {
	dir, base, err := r.parent(name)
	if err != nil {
		return nil, err
	}

	var st unix.Stat_t
	err = unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW)
	return &entry{path: name, stat: statOf(&st)}, err
}

// keepingParentTime calls replace, and takes back what that does to the time of name's directory. The source does not
// know of the replacement, so no pass would.
func (r *root) keepingParentTime(name string, replace func() error) error {
	parent, err := r.statEntry(path.Dir(name))
	if err != nil {
		return err
	}
	if err := replace(); err != nil {
		return err
	}
	return r.setTime(parent.path, parent.mtime)
}

// copyContent fills an empty file, and keeps the holes. On XFS and btrfs, the two files share their blocks.
func copyContent(to, from int, size int64) error {
	if unix.IoctlFileClone(to, from) == nil {
		return nil
	}

	for offset := int64(0); offset < size; {
		begin, err := unix.Seek(from, offset, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break
		}
		if err != nil {
			return err
		}

		offset, err = unix.Seek(from, begin, unix.SEEK_HOLE)
		if err != nil {
			return err
		}
		if err := copyRange(to, from, begin, offset); err != nil {
			return err
		}
	}
	return unix.Ftruncate(to, size)
}

func copyRange(to, from int, begin, end int64) error {
	const maxChunk = 1 << 30 // a length is an int, also on 32-bit machines

	for read, written := begin, begin; read < end; {
		n, err := unix.CopyFileRange(from, &read, to, &written, int(min(end-read, maxChunk)), 0)
		if err != nil {
			return err
		}
		if n == 0 {
			return io.ErrUnexpectedEOF
		}
	}
	return nil
}

// equal reports whether two headers of a regular file have the same metadata.
func (h *header) equal(other *header) bool {
	hasSameAttrs := len(h.attrs) == len(other.attrs) &&
		!slices.ContainsFunc(h.attrs, func(a attr) bool { return !slices.Contains(other.attrs, a) })
	hasSameAccess := h.mode == other.mode && h.uid == other.uid && h.gid == other.gid
	return hasSameAttrs && hasSameAccess && h.mtime == other.mtime && h.size == other.size
}

// TreeDir returns the directory of the tree of the copy that [OpenCopy] opens in dir.
func TreeDir(dir string) string { return filepath.Join(dir, dataDirName) }

// InheritIndex lets the source build on the passes that have filled the complete copy in dir, whose source kept its
// indexes in indexDir. It returns the name of the index, or "" if that is gone.
func (src Source) InheritIndex(dir, indexDir string) string {
	var earlier record
	if recordFormat.Read(filepath.Join(dir, recordFileName), &earlier) != nil || earlier.Index == "" {
		return ""
	}
	if os.MkdirAll(src.IndexDir, 0o700) != nil {
		return ""
	}

	// An index file is never changed.
	if os.Link(filepath.Join(indexDir, earlier.Index), filepath.Join(src.IndexDir, earlier.Index)) != nil {
		return ""
	}
	return earlier.Index
}

// KeepOnlyIndex removes the source's other indexes.
func (src Source) KeepOnlyIndex(name string) { src.removeIndexes(Base{Index: name}) }

// Estimate describes the source's tree, and returns the size of the files that have changed since an index. Without
// that index, all files count.
func (src Source) Estimate(ctx context.Context, indexName string) (_ Summary, changed int64, _ error) {
	x, summary, err := scanTree(ctx, src.Dir)
	if err != nil {
		return Summary{}, 0, err
	}
	defer x.release()

	if indexName == "" {
		return summary, summary.Size, nil
	}

	old, err := src.loadIndex(Base{Index: indexName})
	if err != nil {
		return summary, summary.Size, nil
	}
	defer old.release()

	for _, e := range x.entries {
		before := old.byPath[e.path]
		isShared := before != nil && before.stat == e.stat && e.kind != unix.S_IFDIR
		if !isShared && e.link == "" {
			changed += e.size
		}
	}
	return summary, min(changed, summary.Size), nil // a sparse file takes less than its size
}
