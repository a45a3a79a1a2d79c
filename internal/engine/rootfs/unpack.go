package rootfs

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

// Owner is a numeric user and group in a container.
type Owner struct{ UID, GID int }

// UnpackOptions controls how an archive is extracted.
type UnpackOptions struct {
	Owner *Owner // owner of all files; nil keeps the archive's owners
	// KeepKinds refuses to replace a directory with a non-directory, or vice versa.
	KeepKinds bool
}

// Dir is a container directory to extract archives into. No archive entry can escape it.
type Dir struct {
	fd            int
	Path          string // in the container, with symlinks resolved
	requestedPath string
}

// OpenDir opens the directory at p, following symlinks. It returns InvalidArgument if p is not a directory.
func (r *Root) OpenDir(p string) (*Dir, error) {
	fd, err := openat2(r.fd(), cleanPath(p), unix.O_PATH, resolveInRoot)
	if err != nil {
		return nil, err
	}

	d := &Dir{fd: fd, requestedPath: cleanPath(p)}
	var st unix.Stat_t
	err = unix.Fstat(fd, &st)
	switch {
	case err != nil:
	case onKernelFS(fd):
		err = &fs.PathError{Op: "open", Path: p, Err: unix.ENOENT}
	case st.Mode&unix.S_IFMT != unix.S_IFDIR:
		err = ledger.Errorf(errdefs.ErrInvalidArgument, "extraction point is not a directory")
	default:
		d.Path, err = r.pathOf(fd)
	}
	if err != nil {
		d.Close()
		return nil, err
	}

	return d, nil
}

// Close closes the directory.
func (d *Dir) Close() { unix.Close(d.fd) }

// ReadOnly reports whether the directory is on a read-only mount.
func (d *Dir) ReadOnly() bool {
	var st unix.Statfs_t
	return unix.Fstatfs(d.fd, &st) == nil && st.Flags&unix.ST_RDONLY != 0
}

// Unpack extracts a tar archive, which may be compressed, into the directory.
func (d *Dir) Unpack(ctx context.Context, archive io.Reader, o UnpackOptions) error {
	r, done, err := decompress(archive)
	if err != nil {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err)
	}
	defer done()

	u := unpacker{Dir: d, options: o}
	for t := tar.NewReader(r); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return u.flushDirTimes()
		}

		if ctx.Err() != nil {
			err = context.Cause(ctx)
		} else if err != nil {
			err = invalidArchive(err)
		}
		if err != nil {
			return errors.Join(err, u.flushDirTimes())
		}
		if err := u.extractEntry(h, entryReader{t}); err != nil {
			return err
		}
	}
}

func invalidArchive(err error) error {
	return ledger.Errorf(errdefs.ErrInvalidArgument, "cannot read the tar archive: %s", err)
}

// entryReader reads an entry's content. It blames errors on the archive, to tell them from errors of the disk.
type entryReader struct{ archive *tar.Reader }

func (r entryReader) Read(b []byte) (int, error) {
	n, err := r.archive.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = invalidArchive(err)
	}
	return n, err
}

type unpacker struct {
	*Dir
	options      UnpackOptions
	pendingTimes []dirTime // set last, because writing into a directory changes its mtime
}

type dirTime struct {
	name  string
	mtime time.Time
}

// maxPendingTimes limits the deferred directory mtimes. At the limit they are set early and may be overwritten.
const maxPendingTimes = 1 << 16

func (u *unpacker) extractEntry(h *tar.Header, content io.Reader) error {
	if h.Typeflag == tar.TypeXGlobalHeader {
		return nil
	}

	name := path.Clean(strings.TrimLeft(h.Name, "/"))
	if name == "." {
		return nil
	}
	if !filepath.IsLocal(name) {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "invalid entry name %q", h.Name)
	}

	dir, err := mkdirAllAt(u.fd, path.Dir(name))
	if err != nil {
		return err
	}
	defer unix.Close(dir)

	if onKernelFS(dir) {
		return &fs.PathError{Op: "create", Path: name, Err: unix.EPERM}
	}

	for tries := 0; ; tries++ {
		// Retry if the container or another extraction recreates the path concurrently.
		err = u.createEntry(dir, name, h, content)
		if !errors.Is(err, fs.ErrExist) || tries == maxCreateRetries {
			return err
		}
	}
}

// maxCreateRetries limits the retries for an entry whose path keeps being recreated.
const maxCreateRetries = 100

// createEntry replaces any existing file with the entry. If it fails with fs.ErrExist, content has not been read.
func (u *unpacker) createEntry(dir int, name string, h *tar.Header, content io.Reader) error {
	base := path.Base(name)
	keptDir, err := u.removeExisting(dir, base, name, h.Typeflag == tar.TypeDir)
	if err != nil {
		return err
	}

	switch h.Typeflag {
	case tar.TypeReg:
		return u.createRegular(dir, base, h, content)
	case tar.TypeDir:
		if !keptDir {
			err = unix.Mkdirat(dir, base, 0o700)
		}

		u.deferDirTime(name, h.ModTime)
	case tar.TypeSymlink:
		err = unix.Symlinkat(h.Linkname, dir, base)
	case tar.TypeLink:
		return u.createHardLink(dir, base, h.Linkname)
	case tar.TypeChar:
		err = unix.Mknodat(dir, base, unix.S_IFCHR|0o600, deviceNumber(h))
	case tar.TypeBlock:
		err = unix.Mknodat(dir, base, unix.S_IFBLK|0o600, deviceNumber(h))
	case tar.TypeFifo:
		err = unix.Mknodat(dir, base, unix.S_IFIFO|0o600, 0)
	default:
		return ledger.Errorf(errdefs.ErrInvalidArgument, "unhandled tar header type %d", h.Typeflag)
	}
	if err != nil {
		return &fs.PathError{Op: "create", Path: name, Err: err}
	}

	fd, err := openat2(dir, base, unix.O_PATH|unix.O_NOFOLLOW, resolveNoSymlinks)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	return u.setMetadata(fd, h)
}

// deviceNumber returns the kernel device number for h.
func deviceNumber(h *tar.Header) int { return int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor))) }

// removeExisting removes the file in the way of an entry. It keeps a directory if the entry is one too, and reports
// whether it did.
func (u *unpacker) removeExisting(dir int, base, name string, isDir bool) (keptDir bool, err error) {
	var st unix.Stat_t
	err = unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW)
	if err == unix.ENOENT {
		return false, nil
	}
	if err != nil {
		return false, &fs.PathError{Op: "stat", Path: name, Err: err}
	}

	wasDir := st.Mode&unix.S_IFMT == unix.S_IFDIR
	switch {
	case wasDir && isDir:
		return true, nil
	case wasDir && u.options.KeepKinds:
		return false, ledger.Errorf(errdefs.ErrInvalidArgument,
			"cannot overwrite directory %q with non-directory %q", name, u.requestedPath)
	case isDir && u.options.KeepKinds:
		return false, ledger.Errorf(errdefs.ErrInvalidArgument,
			"cannot overwrite non-directory %q with directory %q", name, u.requestedPath)
	case isMountPoint(dir, base):
		// The kernel refuses this only inside the container. From here, it would detach even a read-only mount.
		return false, ledger.Errorf(errdefs.ErrInvalidArgument,
			"cannot replace %q, which is mounted into the container: change its source", path.Join(u.Path, name))
	case !wasDir:
		if err := unix.Unlinkat(dir, base, 0); err != nil && err != unix.ENOENT {
			return false, &fs.PathError{Op: "remove", Path: name, Err: err}
		}

		return false, nil
	}

	root, err := os.OpenRoot(procPath(dir)) // os.Root removes a tree without following symlinks
	if err != nil {
		return false, err
	}
	defer root.Close()

	return false, root.RemoveAll(base)
}

func isMountPoint(dir int, base string) bool {
	fd, err := openat2(dir, base, unix.O_PATH|unix.O_NOFOLLOW, unix.RESOLVE_NO_XDEV)
	if err == nil {
		unix.Close(fd)
	}
	return errors.Is(err, unix.EXDEV)
}

func (u *unpacker) createRegular(dir int, base string, h *tar.Header, content io.Reader) error {
	fd, err := openat2(dir, base, unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY|unix.O_NOFOLLOW, resolveNoSymlinks)
	if err != nil {
		return err
	}

	f := os.NewFile(uintptr(fd), h.Name)
	_, err = io.Copy(f, content)
	if err == nil {
		err = u.setMetadata(fd, h)
	}

	return errors.Join(err, f.Close())
}

// createHardLink links to another file under the extraction directory. It follows a final symlink in neither path.
func (u *unpacker) createHardLink(dir int, base, to string) error {
	target := path.Clean(strings.TrimLeft(to, "/"))
	if target == "." || !filepath.IsLocal(target) {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "invalid hardlink target %q", to)
	}

	from, err := openat2(u.fd, path.Dir(target), unix.O_PATH|unix.O_DIRECTORY, resolveInRoot)
	if err != nil {
		return err
	}
	defer unix.Close(from)

	if err := unix.Linkat(from, path.Base(target), dir, base, 0); err != nil {
		return &os.LinkError{
			Op:  "link",
			Old: to,
			New: base,
			Err: err,
		}
	}

	return nil
}

// setMetadata sets the owner, xattrs, mode and mtime of fd. The owner comes first because chown clears the setuid bit
// and file capabilities.
func (u *unpacker) setMetadata(fd int, h *tar.Header) error {
	owner := Owner{h.Uid, h.Gid}
	if u.options.Owner != nil {
		owner = *u.options.Owner
	}

	if err := unix.Fchownat(fd, "", owner.UID, owner.GID, unix.AT_EMPTY_PATH|unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return &fs.PathError{Op: "chown", Path: h.Name, Err: err}
	}
	if h.Typeflag == tar.TypeSymlink {
		return nil
	}

	for key, value := range h.PAXRecords {
		attr, ok := strings.CutPrefix(key, "SCHILY.xattr.")
		if !ok {
			continue
		}
		if err := unix.Setxattr(procPath(fd), attr, []byte(value), 0); err != nil && err != unix.EPERM {
			return &fs.PathError{Op: "setxattr", Path: h.Name, Err: err}
		}
	}

	if err := unix.Chmod(procPath(fd), uint32(h.Mode&0o7777)); err != nil {
		return &fs.PathError{Op: "chmod", Path: h.Name, Err: err}
	}

	return setTime(fd, h.ModTime)
}

func setTime(fd int, mtime time.Time) error {
	// As in Docker, an out-of-range time becomes the epoch.
	if mtime.Unix() < 0 || mtime.Unix() > 1<<33 {
		mtime = time.Unix(0, 0)
	}

	ts := unix.NsecToTimespec(mtime.UnixNano())
	if err := unix.UtimesNanoAt(unix.AT_FDCWD, procPath(fd), []unix.Timespec{ts, ts}, 0); err != nil {
		return &fs.PathError{Op: "utimes", Path: procPath(fd), Err: err}
	}

	return nil
}

func (u *unpacker) deferDirTime(name string, mtime time.Time) {
	if len(u.pendingTimes) == maxPendingTimes {
		_ = u.flushDirTimes() // a broken directory fails the next write into it anyway
	}
	u.pendingTimes = append(u.pendingTimes, dirTime{name, mtime})
}

// flushDirTimes applies the deferred directory mtimes.
func (u *unpacker) flushDirTimes() error {
	for _, d := range u.pendingTimes {
		fd, err := openat2(u.fd, d.name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_DIRECTORY, resolveInRoot)
		if err != nil {
			continue // it was replaced
		}

		err = setTime(fd, d.mtime)
		unix.Close(fd)
		if err != nil {
			return err
		}
	}

	u.pendingTimes = u.pendingTimes[:0]
	return nil
}
