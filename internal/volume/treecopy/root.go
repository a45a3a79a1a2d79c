// Package treecopy copies a directory tree to another machine in passes, each of which carries what changed since an
// earlier one. Owners, modes, modification times, hard links, holes, preallocated room, devices and extended
// attributes are kept.
//
// A [Source] writes passes. For each it keeps an index: the stat of every file and a hash of every block. A [Copy]
// applies them, and reads its own files only if the source has no index that describes them.
//
// Neither the tree nor the peer is trusted. No path is resolved through a symbolic link or a mount point, nothing but
// regular files and directories is opened, and memory is bounded. The package knows nothing of volumes or networks.
package treecopy

import (
	"errors"
	"io/fs"
	"path"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/onefs"
)

// maxAttrBytes is the kernel's limit for the value of an extended attribute, and for a file's list of their names.
const maxAttrBytes = 64 << 10

// root resolves paths below a directory. Unlike os.Root, it follows no symbolic link at all.
type root struct {
	fd int

	// The directory that parent has opened last. Passes name the files of a directory in a row.
	dir   string
	dirFD int

	attrBuf []byte
}

func openRoot(dir string) (*root, error) {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}

	return &root{fd: fd, attrBuf: make([]byte, maxAttrBytes)}, nil
}

func (r *root) close() {
	r.closeParent()
	unix.Close(r.fd)
}

func (r *root) closeParent() {
	if r.dir != "" {
		unix.Close(r.dirFD)
		r.dir = ""
	}
}

func (r *root) open(name string, flags int) (int, error) {
	fd, err := unix.Openat2(r.fd, name, &unix.OpenHow{
		Flags:   uint64(flags | unix.O_NOFOLLOW | unix.O_CLOEXEC),
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV,
	})
	if errors.Is(err, unix.EXDEV) {
		return -1, errors.New("another file system is mounted there")
	}

	return fd, err
}

// parent returns the directory that holds name, which stays open until the next call, and the last element of name.
func (r *root) parent(name string) (dirFD int, base string, err error) {
	if dir := path.Dir(name); dir != r.dir {
		r.closeParent()
		r.dirFD, err = r.open(dir, unix.O_PATH|unix.O_DIRECTORY)
		if err != nil {
			return -1, "", err
		}

		r.dir = dir
	}

	return r.dirFD, path.Base(name), nil
}

// removeAll removes name and everything below it, if it exists.
func (r *root) removeAll(name string) error {
	dir, base, err := r.parent(name)
	if err == nil {
		err = unix.Unlinkat(dir, base, 0)
	}

	switch {
	case errors.Is(err, unix.EISDIR):
		return onefs.RemoveAll(procPath(dir) + "/" + base)
	case isGone(err):
		return nil
	}

	return err
}

// isGone reports whether err means that a file, or a directory above it, was removed or replaced.
func isGone(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

// procPath returns a path that leads to the open file itself, even if that is a symbolic link.
func procPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// file is an open file of any kind. All but regular files are opened with O_PATH, which has no effect on a device or
// a pipe. Many system calls refuse such a descriptor, and get its procPath.
type file struct {
	fd      int
	regular bool
}

// attr is an extended attribute.
type attr struct{ name, value string }

// hostAttr is the SELinux label, which each host's own policy assigns.
const hostAttr = "security.selinux"

func (r *root) listAttrs(f file) (names []string, err error) {
	var n int
	if f.regular {
		n, err = unix.Flistxattr(f.fd, r.attrBuf)
	} else {
		n, err = unix.Listxattr(procPath(f.fd), r.attrBuf)
	}
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	for name := range strings.SplitSeq(string(r.attrBuf[:n]), "\x00") {
		if name != "" && name != hostAttr {
			names = append(names, name)
		}
	}

	return names, nil
}

func (r *root) readAttrs(f file) ([]attr, error) {
	names, err := r.listAttrs(f)
	if err != nil {
		return nil, err
	}
	if len(names) > maxAttrs {
		return nil, errors.New("it has too many extended attributes")
	}

	var attrs []attr
	for _, name := range names {
		n, err := unix.Getxattr(procPath(f.fd), name, r.attrBuf)
		if errors.Is(err, unix.ENODATA) {
			continue
		}
		if err != nil {
			return nil, err
		}

		attrs = append(attrs, attr{name, string(r.attrBuf[:n])})
	}

	return attrs, nil
}

// readHeader describes the open file of an entry.
func (r *root) readHeader(e *entry, f file, st *unix.Stat_t) (h *header, err error) {
	h = &header{
		path:   e.path,
		mode:   st.Mode,
		uid:    st.Uid,
		gid:    st.Gid,
		mtime:  e.mtime,
		size:   e.size,
		device: st.Rdev,
	}
	if e.kind == unix.S_IFLNK {
		n, err := unix.Readlinkat(f.fd, "", r.attrBuf)
		if err != nil {
			return nil, err
		}

		h.target = string(r.attrBuf[:n])
	}

	h.attrs, err = r.readAttrs(f)
	return h, err
}
