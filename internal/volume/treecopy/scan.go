package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// settleTime is how old a file's last change must be before its stat is trusted to show the next one. File times may
// be as coarse as a second, and a direct write lands some time after it has set them.
var settleTime = 5 * time.Second

// scanner takes the stat of every file in a tree.
type scanner struct {
	root       *root
	index      *index
	firstNames map[[2]uint64]string // of files with several names, by device and inode
	settledAt  time.Time            // later changes are too recent
	size       int64
}

// Summary describes a tree.
type Summary struct {
	// Size is the disk space that it takes, in bytes.
	Size int64
	// Files counts those of every kind below its root.
	Files int
	// Changed is when a file's content or metadata changed last.
	Changed time.Time
}

// Size returns the bytes of disk space that the tree in dir takes.
func Size(ctx context.Context, dir string) (int64, error) {
	s, err := Summarize(ctx, dir)
	return s.Size, err
}

// Summarize describes the tree in dir. It reads no file's content.
func Summarize(ctx context.Context, dir string) (Summary, error) {
	x, s, err := scanTree(ctx, dir)
	if err == nil {
		x.release()
	}
	return s, err
}

// scanTree returns the summary of the tree in dir, and an index without hashes, which the caller must release.
func scanTree(ctx context.Context, dir string) (*index, Summary, error) {
	r, err := openRoot(dir)
	if err != nil {
		return nil, Summary{}, err
	}
	defer r.close()

	x := newIndex(0)
	size, err := scan(ctx, r, x)
	if err != nil {
		x.release()
		return nil, Summary{}, err
	}

	s := Summary{Size: size, Files: len(x.entries) - 1}
	for _, e := range x.entries {
		if changed := time.Unix(e.ctime.sec, e.ctime.nsec); changed.After(s.Changed) {
			s.Changed = changed
		}
	}

	return x, s, nil
}

// scan fills an empty index with entries that have no hashes yet, and returns the size of the tree.
func scan(ctx context.Context, r *root, x *index) (size int64, err error) {
	s := scanner{root: r, index: x, firstNames: map[[2]uint64]string{}}
	if stampsMappedWrites(r) {
		s.settledAt = time.Now().Add(-settleTime)
	}

	if err := s.addFile(r.fd, ".", "."); err != nil {
		return 0, err
	}

	for i := 0; i < len(x.entries); i++ { // the list grows
		e := x.entries[i]
		if e.kind != unix.S_IFDIR {
			continue
		}

		err := s.addChildren(ctx, e.path)
		if isGone(err) {
			e.dropped = true
		} else if err != nil {
			return 0, fmt.Errorf("reading %q: %w", e.path, err)
		}
	}

	return s.size, nil
}

// stampsMappedWrites reports whether the file system is known to set a file's times at the first write to a clean
// mapped page. On others, such as tmpfs, every pass reads every file.
func stampsMappedWrites(r *root) bool {
	var fs unix.Statfs_t
	known := []uint32{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC}
	return unix.Fstatfs(r.fd, &fs) == nil && slices.Contains(known, uint32(fs.Type))
}

func (s *scanner) addChildren(ctx context.Context, dir string) error {
	fd, err := s.root.open(dir, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return err
	}

	f := os.NewFile(uintptr(fd), dir)
	defer f.Close()

	for ctx.Err() == nil {
		names, err := f.Readdirnames(1024)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		for _, name := range names {
			if err := s.addFile(fd, name, path.Join(dir, name)); err != nil && !isGone(err) {
				return err
			}
		}
	}

	return context.Cause(ctx)
}

func (s *scanner) addFile(dirFD int, base, name string) error {
	if s.index.byPath[name] != nil { // a directory that changes may list a name twice
		return nil
	}

	var st unix.Stat_t
	if err := unix.Fstatat(dirFD, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}

	e := &entry{path: name, stat: statOf(&st), settled: time.Unix(st.Ctim.Unix()).Before(s.settledAt)}
	if e.kind != unix.S_IFDIR && st.Nlink > 1 {
		id := [2]uint64{st.Dev, st.Ino}
		e.link = s.firstNames[id]
		if e.link == "" {
			s.firstNames[id] = name
		}
	}

	if e.link == "" {
		s.size += st.Blocks * 512
	}

	return s.index.add(e)
}

func statOf(st *unix.Stat_t) stat {
	s := stat{kind: st.Mode & unix.S_IFMT, inode: st.Ino, size: st.Size}
	s.mtime.sec, s.mtime.nsec = st.Mtim.Unix()
	s.ctime.sec, s.ctime.nsec = st.Ctim.Unix()
	return s
}

// openEntry opens the file that the scan has seen. If another has taken its name, the error is ENOENT.
func (r *root) openEntry(e *entry, st *unix.Stat_t) (file, error) {
	fd, err := r.open(e.path, unix.O_PATH)
	if err != nil {
		return file{}, err
	}

	err = unix.Fstat(fd, st)
	if err == nil && (st.Ino != e.inode || st.Mode&unix.S_IFMT != e.kind) {
		err = unix.ENOENT
	}
	if err == nil && e.kind != unix.S_IFREG {
		return file{fd: fd}, nil
	}

	defer unix.Close(fd)
	if err != nil {
		return file{}, err
	}

	// Without O_NONBLOCK, a container could hold up the open with a lease on the file.
	readable, err := unix.Open(procPath(fd), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	return file{fd: readable, regular: true}, err
}
