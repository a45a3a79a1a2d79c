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

	"golang.org/x/sys/unix"
)

// xattrCapability is the only extended attribute that is archived, as in Docker.
const capability = "security.capability"

// maxTrackedInodes limits how many hard-linked files are tracked. Beyond it, each link is archived as a copy.
const maxSeen = 1 << 20

// Pack writes the tree at p as a tar archive whose names start with the base name of p. It skips kernel file systems,
// and skips /dev unless p points into it.
func (r *Root) Pack(ctx context.Context, w io.Writer, p string) error {
	p = Clean(p)
	fd, err := r.lookUp(p)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	base := path.Base(p)
	if base == "/" {
		base = ""
	}

	k := newPacker(ctx, w)
	k.devices, err = r.where(fd)
	if err != nil {
		return err
	}
	if err := k.add(fd, base, 0); err != nil {
		return err
	}

	return k.w.Close()
}

// Export writes the whole root as a tar archive.
func (r *Root) Export(ctx context.Context, w io.Writer) error {
	k := newPacker(ctx, w)
	if err := k.below(r.fd(), "", 0); err != nil {
		return err
	}
	return k.w.Close()
}

type packer struct {
	ctx     context.Context
	w       *tar.Writer
	seen    map[inode]string // first archived name of each hard-linked file
	devices string           // where the walk began; if "/", the contents of /dev are skipped
}

type inode struct{ dev, ino uint64 }

func newPacker(ctx context.Context, w io.Writer) *packer {
	return &packer{ctx: ctx, w: tar.NewWriter(w), seen: map[inode]string{}}
}

// addTree archives the tree at the O_PATH descriptor fd.
func (k *packer) add(fd int, name string, depth int) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if err := k.one(fd, &st, name); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return nil
	}

	return k.below(fd, name+"/", depth)
}

// addChildren archives the contents of a directory, prepending prefix to their names.
func (k *packer) below(fd int, prefix string, depth int) error {
	if depth >= maxDepth {
		return fmt.Errorf("%s is more than %d folders deep", prefix, maxDepth)
	}

	var dir unix.Stat_t
	if err := unix.Fstat(fd, &dir); err != nil {
		return err
	}

	return names(fd, func(name string) error {
		if err := k.ctx.Err(); err != nil {
			return context.Cause(k.ctx)
		}

		child, err := openat2(fd, name, unix.O_PATH|unix.O_NOFOLLOW, plain)
		if gone(err) {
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

		if st.Dev != dir.Dev && (ofKernel(child) || depth == 0 && k.devices == "/" && name == "dev") {
			if st.Mode&unix.S_IFMT != unix.S_IFDIR {
				return nil
			}

			return k.one(child, &st, prefix+name)
		}

		return k.add(child, prefix+name, depth+1)
	})
}

// forEachName calls each for every name in a directory. Names are sorted within each batch, to bound memory.
func names(fd int, each func(string) error) error {
	n, err := unix.Openat(fd, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: proc(fd), Err: err}
	}

	d := os.NewFile(uintptr(n), "folder")
	defer d.Close()

	const atOnce = 1 << 16
	for {
		list, err := d.Readdirnames(atOnce)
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
func (k *packer) one(fd int, st *unix.Stat_t, name string) error {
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
		return k.file(fd, st, h)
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

	return k.w.WriteHeader(h)
}

func (k *packer) file(fd int, st *unix.Stat_t, h *tar.Header) error {
	h.Typeflag = tar.TypeReg
	if st.Nlink > 1 {
		id := inode{st.Dev, st.Ino}
		if first, ok := k.seen[id]; ok {
			h.Typeflag, h.Linkname = tar.TypeLink, first
			return k.w.WriteHeader(h)
		}

		if len(k.seen) < maxSeen {
			k.seen[id] = h.Name
		}
	}

	f, err := reopen(fd)
	if err != nil {
		return err
	}
	defer f.Close()

	if v := capabilityOf(fd); v != "" {
		h.PAXRecords = map[string]string{"SCHILY.xattr." + capability: v}
	}

	h.Size = st.Size
	if err := k.w.WriteHeader(h); err != nil {
		return err
	}

	// Like tar, truncate a file that has grown and zero-pad one that has shrunk, so that the rest of the archive
	// stays readable.
	n, err := io.Copy(k.w, io.LimitReader(f, st.Size))
	if err == nil && n < st.Size {
		_, err = io.CopyN(k.w, zeros{}, st.Size-n)
	}

	return err
}

// zeroReader is an endless source of zero bytes.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

func capabilityOf(fd int) string {
	var b [64]byte // the largest format, revision 3, takes 24 bytes
	n, err := unix.Getxattr(proc(fd), capability, b[:])
	if err != nil {
		return ""
	}
	return string(b[:n])
}
