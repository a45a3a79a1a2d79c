// Package rootfs reads and writes a container's files from outside the container.
//
// It resolves paths as the container would, packs and unpacks tar archives, and diffs an overlay against its image.
// It owns no mounts or containers: the caller supplies the directory for a [Root].
//
// # Preventing escapes
//
// A container's content is untrusted and may change during an operation, so no path is checked first and used later.
// Paths go straight to openat2 with RESOLVE_IN_ROOT. Absolute symlinks and ".." stop at the root's descriptor, even
// during concurrent renames, and the magic links in /proc are refused. Every other step opens a single name in an
// open directory without following symlinks. A file is reopened through its descriptor only once it is known to be
// regular, so devices and FIFOs are never opened. Writes always unlink the old file and create a new one, so they
// never go through a symlink, device or hard link.
//
// No thread changes its root or mount namespace, so any goroutine may run any step. No program, library or other file
// from a container is ever loaded or executed.
package rootfs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/sys/user"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

const (
	// resolveInRoot resolves symlinks as the container's processes would.
	resolveInRoot = unix.RESOLVE_IN_ROOT
	// resolveNoSymlinks refuses all symlinks.
	resolveNoSymlinks = unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS
	// maxDepth limits the depth of a walk, and thus the number of descriptors it holds.
	maxDepth = 512
	// maxSymlinks is the kernel's limit on symlinks in a path.
	maxSymlinks = 40
)

// Root is a directory in which paths are resolved as if it were "/". It is safe for concurrent use.
type Root struct{ dir *os.File }

// New returns a Root that takes ownership of dir.
func New(dir *os.File) *Root { return &Root{dir} }

// Close closes the directory.
func (r *Root) Close() error { return r.dir.Close() }

func (r *Root) fd() int { return int(r.dir.Fd()) }

// openat2 opens a name; magic links are never followed.
func openat2(dir int, name string, flags, resolve uint64) (int, error) {
	how := unix.OpenHow{Flags: flags | unix.O_CLOEXEC, Resolve: resolve | unix.RESOLVE_NO_MAGICLINKS}
	if flags&unix.O_CREAT != 0 {
		how.Mode = 0o600
	}

	fd, err := OpenConfined(dir, name, &how)
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return fd, nil
}

// OpenConfined is [unix.Openat2] with retries. The kernel returns EAGAIN if any rename or mount on the host kept it
// from verifying a "..". The retries are limited in case a container renames continuously.
func OpenConfined(dir int, name string, how *unix.OpenHow) (fd int, err error) {
	const maxAttempts = 128
	for range maxAttempts {
		fd, err = unix.Openat2(dir, name, how)
		if err != unix.EAGAIN && err != unix.EINTR {
			break
		}
	}
	return fd, err
}

// cleanPath makes p absolute and clean. It keeps a trailing "/" or "/.", which asks to follow a final symlink.
func cleanPath(p string) string {
	abs := path.Join("/", p)
	switch {
	case p != "" && path.Base(p) == ".":
		abs = strings.TrimSuffix(abs, "/") + "/."
	case abs != "/" && strings.HasSuffix(p, "/"):
		abs += "/"
	}

	return abs
}

// openPath returns an O_PATH descriptor for a cleaned path, without following a final symlink.
func (r *Root) openPath(p string) (int, error) {
	fd, err := openat2(r.fd(), p, unix.O_PATH|unix.O_NOFOLLOW, resolveInRoot)
	if err != nil {
		return -1, err
	}

	if onKernelFS(fd) {
		unix.Close(fd)
		return -1, &fs.PathError{Op: "open", Path: p, Err: unix.ENOENT}
	}

	return fd, nil
}

// kernelFilesystems lists the pseudo file systems in which reads and writes have side effects.
var kernelFilesystems = []int64{
	unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.CGROUP_SUPER_MAGIC, unix.CGROUP2_SUPER_MAGIC,
	unix.DEVPTS_SUPER_MAGIC, unix.DEBUGFS_MAGIC, unix.TRACEFS_MAGIC, unix.SECURITYFS_MAGIC,
	unix.BPF_FS_MAGIC, unix.NSFS_MAGIC, unix.SELINUX_MAGIC,
	0x19800202, // mqueue
	0x62656570, // configfs
	0x6165676C, // pstore
}

func onKernelFS(fd int) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && slices.Contains(kernelFilesystems, int64(st.Type))
}

// pathOf returns the path of fd as seen from inside the root.
func (r *Root) pathOf(fd int) (string, error) {
	full, err := os.Readlink(procPath(fd))
	if err != nil {
		return "", err
	}

	top, err := os.Readlink(procPath(r.fd()))
	if err != nil {
		return "", err
	}

	return path.Join("/", strings.TrimPrefix(full, strings.TrimSuffix(top, "/"))), nil
}

// procPath returns the path of fd in this process's /proc.
func procPath(fd int) string { return fmt.Sprintf("/proc/self/fd/%d", fd) }

// Stat describes the file at p. It follows a final symlink only if p ends in a slash. For a symlink, LinkTarget is
// resolved as far as it exists.
func (r *Root) Stat(p string) (container.PathStat, error) {
	p = cleanPath(p)
	fd, err := r.openPath(p)
	if err != nil {
		return container.PathStat{}, err
	}
	file := os.NewFile(uintptr(fd), p)
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return container.PathStat{}, err
	}

	s := container.PathStat{
		Name:  path.Base(p),
		Size:  info.Size(),
		Mode:  info.Mode(),
		Mtime: info.ModTime(),
	}
	if info.Mode().Type() == fs.ModeSymlink {
		s.LinkTarget = r.resolveLink(p)
	}

	return s, nil
}

// resolveLink follows the symlink at p as far as its targets exist and returns the resulting path.
func (r *Root) resolveLink(p string) string {
	for range maxSymlinks {
		if fd, err := openat2(r.fd(), p, unix.O_PATH, resolveInRoot); err == nil {
			defer unix.Close(fd)
			if resolved, err := r.pathOf(fd); err == nil {
				return resolved
			}

			return p
		}

		fd, err := openat2(r.fd(), p, unix.O_PATH|unix.O_NOFOLLOW, resolveInRoot)
		if err != nil {
			return p
		}

		target, err := readlink(fd)
		unix.Close(fd)
		if err != nil {
			return p
		}

		if !path.IsAbs(target) {
			target = path.Join(path.Dir(p), target)
		}

		p = path.Clean(target)
	}

	return p
}

func readlink(fd int) (string, error) {
	b := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(fd, "", b)
	if err != nil {
		return "", err
	}
	return string(b[:n]), nil
}

// ReadFile reads a regular file of at most limit bytes, following symlinks. It returns fs.ErrNotExist if p is missing
// or is not a regular file.
func (r *Root) ReadFile(p string, limit int64) ([]byte, error) {
	fd, err := openat2(r.fd(), path.Join("/", p), unix.O_PATH, resolveInRoot)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG || onKernelFS(fd) {
		return nil, &fs.PathError{Op: "open", Path: p, Err: fs.ErrNotExist}
	}
	if st.Size > limit {
		return nil, fmt.Errorf("%s has %d bytes, more than %d", p, st.Size, limit)
	}

	f, err := reopenForRead(fd)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	b := make([]byte, st.Size)
	n, err := f.ReadAt(b, 0)
	if n == len(b) || errors.Is(err, io.EOF) {
		err = nil
	}

	return b[:n], err
}

// LookupUser resolves a user name against the container's /etc/passwd and /etc/group. It returns InvalidArgument for
// an unknown one.
func (r *Root) LookupUser(name string) (*user.ExecUser, error) {
	const limit = 4 << 20 // far above any real passwd or group file
	read := func(p string) (io.Reader, error) {
		b, err := r.ReadFile(p, limit)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
			err = nil
		}

		return bytes.NewReader(b), err
	}

	passwd, err := read("/etc/passwd")
	if err != nil {
		return nil, err
	}

	group, err := read("/etc/group")
	if err != nil {
		return nil, err
	}

	u, err := user.GetExecUser(name, &user.ExecUser{}, passwd, group)
	if err != nil {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err) // "unable to find user …"
	}

	return u, nil
}

// reopenForRead opens the regular file behind an O_PATH descriptor for reading.
func reopenForRead(fd int) (*os.File, error) {
	n, err := unix.Open(procPath(fd), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(n), "file"), nil
}

// OpenMountpoint opens a mount target, creating it as a directory or a file if it is missing.
func (r *Root) OpenMountpoint(p string, isDir bool) (*os.File, error) {
	p = path.Join("/", p)
	fd, err := openat2(r.fd(), p, unix.O_PATH, resolveInRoot)
	if errors.Is(err, fs.ErrNotExist) {
		if isDir {
			fd, err = mkdirAllAt(r.fd(), p)
		} else {
			fd, err = r.createFile(p)
		}
	}
	if err != nil {
		return nil, err
	}

	return os.NewFile(uintptr(fd), p), nil
}

func (r *Root) createFile(p string) (int, error) {
	dir, err := mkdirAllAt(r.fd(), path.Dir(p))
	if err != nil {
		return -1, err
	}
	defer unix.Close(dir)
	return openat2(dir, path.Base(p), unix.O_CREAT|unix.O_EXCL|unix.O_WRONLY, resolveNoSymlinks)
}

// mkdirAllAt opens the directory p below dir, creating any missing components.
func mkdirAllAt(dir int, p string) (int, error) {
	fd, err := openat2(dir, p, unix.O_PATH|unix.O_DIRECTORY, resolveInRoot)
	if !errors.Is(err, fs.ErrNotExist) || path.Dir(p) == p {
		return fd, err
	}

	parent, err := mkdirAllAt(dir, path.Dir(p))
	if err != nil {
		return -1, err
	}
	defer unix.Close(parent)

	const impliedDirMode = 0o755 // as in Docker
	if err := unix.Mkdirat(parent, path.Base(p), impliedDirMode); err != nil && err != unix.EEXIST {
		return -1, &fs.PathError{Op: "mkdir", Path: p, Err: err}
	}

	return openat2(dir, p, unix.O_PATH|unix.O_DIRECTORY, resolveInRoot)
}

// isVanished reports whether err means that a file was removed between being listed and opened.
func isVanished(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESTALE)
}
