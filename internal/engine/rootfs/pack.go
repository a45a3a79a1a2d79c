package rootfs

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

// xattrCapability is the only extended attribute that is archived, as in Docker.
const xattrCapability = "security.capability"

// maxTrackedInodes limits how many hard-linked files are tracked. Beyond it, each link is archived as a copy.
const maxTrackedInodes = 1 << 20

// TopName returns the name with which all entries in the archive of p begin, or "" for the root. A client derives the
// same name from p and replaces it with its destination's. Entries with another name would land beside the
// destination, over whatever is there.
func TopName(p string) (string, error) {
	if path.Base(p) == "." {
		return ".", nil
	}

	switch name := path.Base(path.Clean(p)); name {
	case "/":
		return "", nil
	case "..": // no client unpacks entries of this name
		return "", ledger.Errorf(errdefs.ErrInvalidArgument,
			"cannot copy %q: it is above the container's root; use /", p)
	default:
		return name, nil
	}
}

// Pack writes the tree at p as a tar archive whose names start with [TopName]. It skips kernel file systems, and skips
// /dev unless p points into it.
func (r *Root) Pack(ctx context.Context, w io.Writer, p string) error {
	top, err := TopName(p)
	if err != nil {
		return err
	}

	fd, err := r.openPath(cleanPath(p))
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	pk := newPacker(ctx, w)
	pk.startPath, err = r.pathOf(fd)
	if err != nil {
		return err
	}
	if err := pk.addTree(fd, top, 0); err != nil {
		return err
	}

	return pk.tw.Close()
}

// Export writes the whole root as a tar archive.
func (r *Root) Export(ctx context.Context, w io.Writer) error {
	pk := newPacker(ctx, w)
	if err := pk.addChildren(r.fd(), "", 0); err != nil {
		return err
	}
	return pk.tw.Close()
}

type packer struct {
	ctx       context.Context
	tw        *tar.Writer
	seen      map[inode]string // first archived name of each hard-linked file
	startPath string           // where the walk began; if "/", the contents of /dev are skipped
}

type inode struct{ dev, ino uint64 }

func newPacker(ctx context.Context, w io.Writer) *packer {
	return &packer{ctx: ctx, tw: tar.NewWriter(w), seen: map[inode]string{}}
}

// addTree archives the tree at the O_PATH descriptor fd.
func (pk *packer) addTree(fd int, name string, depth int) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if err := pk.addEntry(fd, &st, name); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return nil
	}

	return pk.addChildren(fd, name+"/", depth)
}

// addChildren archives the contents of a directory, prepending prefix to their names.
func (pk *packer) addChildren(fd int, prefix string, depth int) error {
	if depth >= maxDepth {
		return fmt.Errorf("%s is more than %d directories deep", prefix, maxDepth)
	}

	var dir unix.Stat_t
	if err := unix.Fstat(fd, &dir); err != nil {
		return err
	}

	return forEachName(fd, func(name string) error {
		if err := pk.ctx.Err(); err != nil {
			return context.Cause(pk.ctx)
		}

		child, err := openat2(fd, name, unix.O_PATH|unix.O_NOFOLLOW, resolveNoSymlinks)
		if isVanished(err) {
			return nil
		}
		if err != nil {
			return err
		}
		defer unix.Close(child)

		var st unix.Stat_t
		if err := unix.Fstat(child, &st); err != nil {
			return err
		}

		if st.Dev != dir.Dev && (onKernelFS(child) || depth == 0 && pk.startPath == "/" && name == "dev") {
			if st.Mode&unix.S_IFMT != unix.S_IFDIR {
				return nil
			}

			return pk.addEntry(child, &st, prefix+name)
		}

		return pk.addTree(child, prefix+name, depth+1)
	})
}

// forEachName calls each for every name in a directory. Names are sorted within each batch, to bound memory.
func forEachName(fd int, each func(string) error) error {
	n, err := unix.Openat(fd, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: procPath(fd), Err: err}
	}

	d := os.NewFile(uintptr(n), "directory")
	defer d.Close()

	const batchSize = 1 << 16
	for {
		list, err := d.Readdirnames(batchSize)
		slices.Sort(list)
		for _, name := range list {
			if err := each(name); err != nil {
				return err
			}
		}

		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// addEntry archives a single file of any type. It skips sockets.
func (pk *packer) addEntry(fd int, st *unix.Stat_t, name string) error {
	h := &tar.Header{
		Name:    name,
		Mode:    int64(st.Mode & 0o7777),
		Uid:     int(st.Uid),
		Gid:     int(st.Gid),
		ModTime: time.Unix(st.Mtim.Unix()).Truncate(time.Second),
		Format:  tar.FormatPAX,
	}

	switch st.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		h.Typeflag, h.Name = tar.TypeDir, name+"/"
	case unix.S_IFLNK:
		to, err := readlink(fd)
		if err != nil {
			return err
		}

		h.Typeflag, h.Linkname = tar.TypeSymlink, to
	case unix.S_IFREG:
		return pk.addRegular(fd, st, h)
	case unix.S_IFIFO:
		h.Typeflag = tar.TypeFifo
	case unix.S_IFCHR, unix.S_IFBLK:
		h.Typeflag = tar.TypeChar
		if st.Mode&unix.S_IFMT == unix.S_IFBLK {
			h.Typeflag = tar.TypeBlock
		}

		h.Devmajor, h.Devminor = int64(unix.Major(st.Rdev)), int64(unix.Minor(st.Rdev))
	default:
		return nil
	}

	return pk.tw.WriteHeader(h)
}

func (pk *packer) addRegular(fd int, st *unix.Stat_t, h *tar.Header) error {
	h.Typeflag = tar.TypeReg
	if st.Nlink > 1 {
		id := inode{st.Dev, st.Ino}
		if first, ok := pk.seen[id]; ok {
			h.Typeflag, h.Linkname = tar.TypeLink, first
			return pk.tw.WriteHeader(h)
		}

		if len(pk.seen) < maxTrackedInodes {
			pk.seen[id] = h.Name
		}
	}

	f, err := reopenForRead(fd)
	if err != nil {
		return err
	}
	defer f.Close()

	if v := readCapability(fd); v != "" {
		h.PAXRecords = map[string]string{"SCHILY.xattr." + xattrCapability: v}
	}

	h.Size = st.Size
	if err := pk.tw.WriteHeader(h); err != nil {
		return err
	}

	// Like tar, truncate a file that has grown and zero-pad one that has shrunk, so that the rest of the archive
	// stays readable.
	n, err := io.Copy(pk.tw, io.LimitReader(f, st.Size))
	if err == nil && n < st.Size {
		_, err = io.CopyN(pk.tw, zeroReader{}, st.Size-n)
	}

	return err
}

// zeroReader is an endless source of zero bytes.
type zeroReader struct{}

func (zeroReader) Read(b []byte) (int, error) { clear(b); return len(b), nil }

func readCapability(fd int) string {
	var b [64]byte // the largest format, revision 3, takes 24 bytes
	n, err := unix.Getxattr(procPath(fd), xattrCapability, b[:])
	if err != nil {
		return ""
	}
	return string(b[:n])
}
