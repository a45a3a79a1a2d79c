package treecopy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

const (
	// minCloneSize is the size from which cloning a file is quicker than reading it.
	minCloneSize = 4 << 20
	// maxClones bounds the open files of a pass.
	maxClones = 512
)

var errChanged = errors.New("it changed although nothing should be writing")

// sender encodes the operations of one pass.
type sender struct {
	root     *root
	out      encoder
	differ   *differ
	old, new *index
	size     int64

	allocates bool // the receiver knows opAllocate

	still    bool // nothing writes to the tree
	isShared bool // see [Source.IsShared]
	synced   bool
	changed  bool // the pass has operations

	cloneDir string // where large files are cloned, to be read later; "" to read them at once
	clones   []clone
}

// clone holds a file's content as it was during a freeze.
type clone struct {
	content *os.File
	entry   *entry
	header  *header
	old     blockSums
	room    []extent
}

func newSender(r *root, out encoder, old *index) *sender {
	s := &sender{root: r, out: out, old: old}
	s.new = newIndex(old.seed)
	s.differ = newDiffer(out, s.new)
	return s
}

func (s *sender) close() {
	s.new.release()
	for _, c := range s.clones {
		c.content.Close()
	}
}

func (s *sender) sendTree(ctx context.Context) (err error) {
	s.size, err = scan(ctx, s.root, s.new)
	if err != nil {
		return err
	}

	// Deletions come first: they free names and space.
	for _, old := range s.old.entries {
		if e := s.new.byPath[old.path]; e == nil || e.kind != old.kind {
			s.sendDelete(old.path)
			delete(s.old.byPath, old.path)
		}
	}

	for _, e := range s.new.entries {
		if err := s.sendOrDrop(ctx, e); err != nil {
			return fmt.Errorf("copying %q: %w", e.path, err)
		}
		if err := errors.Join(context.Cause(ctx), s.out.err()); err != nil {
			return err
		}
	}

	for _, e := range s.new.entries {
		if e.touched && !e.dropped {
			s.out.op(opTime)
			s.out.string(e.path)
			s.out.time(e.mtime)
		}
	}

	return nil
}

func (s *sender) sendDelete(name string) {
	s.touchParent(name)
	s.out.op(opDelete)
	s.out.string(name)
}

func (s *sender) touchParent(name string) {
	s.changed = true
	if dir := s.new.byPath[path.Dir(name)]; dir != nil {
		dir.touched = true
	}
}

// sendOrDrop leaves out a file that was removed or replaced since the scan. The next pass takes it for new.
func (s *sender) sendOrDrop(ctx context.Context, e *entry) error {
	err := s.sendEntry(ctx, e)
	if !isGone(err) {
		return err
	}
	if s.still || e.path == "." {
		return errChanged
	}

	e.dropped = true
	s.sendDelete(e.path)
	return nil
}

func (s *sender) sendEntry(ctx context.Context, e *entry) error {
	old := s.old.byPath[e.path]
	switch {
	case e.dropped || s.new.byPath[path.Dir(e.path)].dropped:
		return unix.ENOENT
	case e.link != "":
		return s.sendLink(e, old)
	case old == nil || old.link != "":
		return s.sendFile(ctx, e, nil)
	case old.settled && old.stat == e.stat:
		e.sums = old.sums
		return nil
	case e.kind == unix.S_IFDIR, e.kind == unix.S_IFREG && (old.inode == e.inode || old.inode == anyInode):
		return s.sendFile(ctx, e, old)
	}

	return s.sendFile(ctx, e, nil)
}

func (s *sender) sendLink(e, old *entry) error {
	first := s.new.byPath[e.link]
	if first.dropped {
		return unix.ENOENT
	}

	if old == nil || old.link != e.link || first.recreated {
		s.touchParent(e.path)
		s.out.op(opLink)
		s.out.string(e.path)
		s.out.string(e.link)
	}

	return nil
}

// sendFile updates the file that old describes or, if old is nil, creates one.
func (s *sender) sendFile(ctx context.Context, e, old *entry) error {
	var st unix.Stat_t
	f, err := s.root.openEntry(e, &st)
	if err != nil {
		return err
	}
	defer unix.Close(f.fd)

	h, err := s.root.readHeader(e, f, &st)
	if err != nil {
		return err
	}

	s.changed = true
	if old == nil {
		old = &entry{}
		e.recreated = true
		s.touchParent(e.path)
		s.out.header(opCreate, h)
	} else {
		s.out.header(opUpdate, h)
	}

	if f.regular {
		if err := s.sendContent(ctx, f, e, h, old.sums, s.findRoom(f, &st, e.size)); err != nil {
			return err
		}
	}

	if s.still && !s.isShared && (unix.Fstat(f.fd, &st) != nil || statOf(&st) != e.stat) {
		return errChanged
	}

	s.out.op(opClose)
	return nil
}

func (s *sender) sendContent(
	ctx context.Context, f file, e *entry, h *header, old blockSums, room []extent,
) (err error) {
	// A write to a mapped page sets the file's times only if the page was clean. So the stat shows later writes only
	// if a sync lies between the scan and the read. A still pass has no time for one; the next reads the file again.
	e.settled = e.settled && !s.still
	if e.settled && !s.synced {
		s.synced = true
		if err := unix.Syncfs(s.root.fd); err != nil {
			return err
		}
	}

	if content := s.tryClone(f, e.size); content != nil {
		s.clones = append(s.clones, clone{content, e, h, old, room})
		return nil
	}

	e.sums, err = s.differ.diff(ctx, f.fd, e.size, old)
	s.sendRoom(room)
	return err
}

// tryClone returns a file that shares the blocks of f, as XFS and btrfs allow, or nil.
func (s *sender) tryClone(f file, size int64) *os.File {
	if s.cloneDir == "" || size < minCloneSize || len(s.clones) == maxClones {
		return nil
	}

	content, err := createUnnamed(s.cloneDir)
	if err != nil {
		return nil
	}

	if err := unix.IoctlFileClone(int(content.Fd()), f.fd); err != nil {
		content.Close()
		return nil
	}

	return content
}

// sendClones sends the content that sendTree has put off.
func (s *sender) sendClones(ctx context.Context) (err error) {
	for _, c := range s.clones {
		s.out.header(opUpdate, c.header)
		c.entry.sums, err = s.differ.diff(ctx, int(c.content.Fd()), c.entry.size, c.old)
		if err != nil {
			return fmt.Errorf("copying %q: %w", c.entry.path, err)
		}

		s.sendRoom(c.room)
		s.out.op(opClose)
	}

	return nil
}

// createUnnamed creates a file that vanishes when it is closed.
func createUnnamed(dir string) (*os.File, error) {
	return os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
}
