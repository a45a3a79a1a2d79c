package treecopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Pass describes a pass that was received whole.
type Pass struct {
	// Size is the disk space that the source's tree takes, in bytes.
	Size int64
	// Consistent is set if the pass leads to a state that the whole tree had at one moment.
	Consistent bool

	index string
}

// applier decodes a pass and applies it to a tree that nothing else changes.
type applier struct {
	in        *decoder
	root      *root        // nil to check the pass only
	room      func() int64 // see [Copy.Room]
	shared    sharedFiles  // may be nil
	changed   bool         // the tree may have changed
	unflushed int          // bytes, since the disk was last told to begin
}

func (a *applier) run(ctx context.Context, r io.Reader) (Pass, error) {
	a.in = newDecoder(r)
	a.in.expect(passMagic)

	for a.in.err == nil {
		a.in.fail(context.Cause(ctx))

		switch op := a.in.op(); op {
		case opDelete:
			name := a.in.childPath()
			a.change(name, func() error { return a.root.removeAll(name) })
		case opLink:
			name, first := a.in.childPath(), a.in.childPath()
			a.change(name, func() error { return a.root.link(first, name) })
			a.change(name, func() error { return a.noteLink(name) })
		case opTime:
			name, mtime := a.in.path(), a.in.time()
			a.change(name, func() error { return a.root.setTime(name, mtime) })
		case opCreate:
			a.applyFile(a.in.header(a.in.childPath()), a.root.create)
		case opUpdate:
			a.applyUpdate(a.in.header(a.in.path()))
		case opEnd:
			p := Pass{index: a.in.string(), Size: a.in.int(), Consistent: a.in.bool()}
			return p, a.in.err
		default:
			a.in.fail(fmt.Errorf("unknown operation %q", op))
		}
	}

	return Pass{}, a.in.err
}

// change calls do, unless there has been an error or the pass is only checked.
func (a *applier) change(name string, do func() error) {
	if a.in.err != nil || a.root == nil {
		return
	}

	a.changed = true
	if err := do(); err != nil {
		a.in.fail(fmt.Errorf("writing %q: %w", name, err))
	}
}

func (a *applier) applyUpdate(h *header) {
	isNeeded := true
	a.change(h.path, func() (err error) {
		isNeeded, err = a.prepareUpdate(h)
		return err
	})

	if isNeeded {
		a.applyFile(h, a.root.openForUpdate)
	} else {
		a.in.op() // the file's opClose
	}
}

func (a *applier) applyFile(h *header, open func(*header) (int, error)) {
	f := file{fd: -1, regular: h.mode&unix.S_IFMT == unix.S_IFREG}
	a.change(h.path, func() (err error) {
		f.fd, err = open(h)
		return err
	})
	if f.fd >= 0 {
		defer unix.Close(f.fd)
	}

	var written int64 // where the last data has ended
	for op := a.in.op(); op != opClose && a.in.err == nil; op = a.in.op() {
		offset := int64(a.in.upTo(uint64(h.size)))
		switch {
		case f.regular && op == opData:
			data := a.in.bytes(uint64(min(maxData, h.size-offset)))
			written = offset + int64(len(data))
			a.change(h.path, func() error { return a.write(f.fd, data, offset) })
		case f.regular && op == opHole:
			const punch = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
			length := a.in.int()
			a.change(h.path, func() error { return unix.Fallocate(f.fd, punch, offset, length) })
		case f.regular && op == opAllocate:
			room := extent{offset, int64(a.in.upTo(uint64(h.size - offset)))}
			a.change(h.path, func() error { return a.allocate(f.fd, room) })
		default:
			a.in.fail(fmt.Errorf("unexpected operation %q in %q", op, h.path))
		}
	}

	if f.regular && written < h.size {
		a.change(h.path, func() error { return unix.Ftruncate(f.fd, h.size) })
	}

	a.change(h.path, func() error { return a.root.setMetadata(f, h) })
}

// write keeps the disk busy during a pass, which would otherwise begin only with the sync at its end.
func (a *applier) write(fd int, b []byte, offset int64) error {
	const flushBytes = 4 << 20

	a.unflushed += len(b)
	if a.unflushed >= flushBytes {
		a.unflushed = 0
		_ = unix.SyncFileRange(fd, 0, offset, unix.SYNC_FILE_RANGE_WRITE) // that sync reports errors
	}
	return writeAt(fd, b, offset)
}

func writeAt(fd int, b []byte, offset int64) error {
	for len(b) > 0 {
		n, err := unix.Pwrite(fd, b, offset)
		if err != nil {
			return err
		}

		b = b[n:]
		offset += int64(n)
	}

	return nil
}

// replace calls create for name, after removing any file that is in its way.
func (r *root) replace(name string, create func(dirFD int, base string) error) error {
	dir, base, err := r.parent(name)
	if err != nil {
		return err
	}
	if err := create(dir, base); !errors.Is(err, unix.EEXIST) {
		return err
	}
	if err := r.removeAll(name); err != nil {
		return err
	}

	return create(dir, base)
}

// create creates an empty file of any kind and opens it as [file] describes.
func (r *root) create(h *header) (int, error) {
	fd := -1
	err := r.replace(h.path, func(dir int, base string) (err error) {
		switch kind := h.mode & unix.S_IFMT; kind {
		case unix.S_IFREG:
			fd, err = unix.Openat(dir, base, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
			return err
		case unix.S_IFDIR:
			return unix.Mkdirat(dir, base, 0o700)
		case unix.S_IFLNK:
			return unix.Symlinkat(h.target, dir, base)
		default:
			return unix.Mknodat(dir, base, kind, int(h.device))
		}
	})
	if err != nil || fd >= 0 {
		return fd, err
	}

	return r.open(h.path, unix.O_PATH)
}

// openForUpdate opens a directory, or a regular file, which it cuts to its new size.
func (r *root) openForUpdate(h *header) (int, error) {
	if h.mode&unix.S_IFMT != unix.S_IFREG {
		return r.open(h.path, unix.O_PATH|unix.O_DIRECTORY)
	}

	dir, base, err := r.parent(h.path)
	if err != nil {
		return -1, err
	}

	var st unix.Stat_t
	if err := unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return -1, err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return -1, errors.New("not a regular file")
	}

	fd, err := r.open(h.path, unix.O_WRONLY)
	if err == nil && st.Size > h.size {
		err = unix.Ftruncate(fd, h.size)
	}

	return fd, err
}

func (r *root) link(first, name string) error {
	from, err := r.open(path.Dir(first), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(from)

	return r.replace(name, func(dir int, base string) error {
		return unix.Linkat(from, path.Base(first), dir, base, 0)
	})
}

// setMetadata sets the owner first, because that clears capabilities and the setuid bit.
func (r *root) setMetadata(f file, h *header) error {
	err := unix.Fchownat(f.fd, "", int(h.uid), int(h.gid), unix.AT_EMPTY_PATH)
	if err != nil {
		return err
	}
	if err := r.setAttrs(f, h.attrs); err != nil {
		return err
	}

	if f.regular {
		err = unix.Fchmod(f.fd, h.mode&^unix.S_IFMT)
	} else if h.mode&unix.S_IFMT != unix.S_IFLNK {
		err = unix.Chmod(procPath(f.fd), h.mode&^unix.S_IFMT)
	}
	if err != nil {
		return err
	}

	return r.setTime(h.path, h.mtime)
}

// setAttrs also removes attributes from a new file, which may have inherited its directory's default ACL.
func (r *root) setAttrs(f file, attrs []attr) error {
	present, err := r.listAttrs(f)
	if err != nil {
		return err
	}

	for _, name := range present {
		if slices.ContainsFunc(attrs, func(a attr) bool { return a.name == name }) {
			continue
		}
		if err := unix.Removexattr(procPath(f.fd), name); err != nil && !errors.Is(err, unix.ENODATA) {
			return fmt.Errorf("attribute %q: %w", name, err)
		}
	}

	for _, a := range attrs {
		if a.name == hostAttr {
			continue
		}
		if err := unix.Setxattr(procPath(f.fd), a.name, []byte(a.value), 0); err != nil {
			return fmt.Errorf("attribute %q: %w", a.name, err)
		}
	}

	return nil
}

func (r *root) setTime(name string, t timestamp) error {
	dir, base, err := r.parent(name)
	if err != nil {
		return err
	}

	mtime, err := unix.TimeToTimespec(time.Unix(t.sec, t.nsec))
	if err != nil {
		return err
	}

	return unix.UtimesNanoAt(dir, base, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, mtime}, unix.AT_SYMLINK_NOFOLLOW)
}
