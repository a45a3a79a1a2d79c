package treecopy

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// A database reserves room against a full disk, by writing zeros or with fallocate. Passes carry no zeros, so they name
// the parts of a file that take room, and the receiver allocates those.

const (
	// ioctlFiemap is FS_IOC_FIEMAP of linux/fs.h.
	ioctlFiemap = 0xC020660B
	// maxExtents bounds the time and the memory for one file. The rest of a file with more of them stays sparse.
	maxExtents     = 4096
	extentsPerCall = 128
)

// extent is a range of a file's bytes.
type extent struct{ offset, length int64 }

// fiemap is the struct of that name in linux/fiemap.h, followed by its extents.
type fiemap struct {
	start, length        uint64
	_, mapped, wanted, _ uint32

	extents [extentsPerCall]struct {
		offset, _, length uint64
		_                 [4]uint64
	}
}

// findRoom returns the parts of a file's first size bytes that take room on the disk, if the receiver asks for them.
func (s *sender) findRoom(f file, st *unix.Stat_t, size int64) []extent {
	switch {
	case !s.allocates || size < blockSize || st.Blocks == 0:
		return nil
	case st.Blocks*512 >= size:
		return []extent{{0, size}}
	}

	return listExtents(f.fd, size)
}

// listExtents returns the allocated parts of a sparse file, or none if its file system does not tell.
func listExtents(fd int, size int64) (all []extent) {
	for from, listed := int64(0), 0; from < size && listed < maxExtents; listed += extentsPerCall {
		m := fiemap{start: uint64(from), length: uint64(size - from), wanted: extentsPerCall}
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), ioctlFiemap, uintptr(unsafe.Pointer(&m)))
		if errno != 0 || m.mapped == 0 {
			break
		}

		for _, e := range m.extents[:m.mapped] {
			begin, end := max(from, int64(e.offset)), min(size, int64(e.offset+e.length))
			switch {
			case begin >= end:
				continue
			case len(all) > 0 && begin == from:
				all[len(all)-1].length += end - begin
			default:
				all = append(all, extent{begin, end - begin})
			}

			from = end
		}
	}

	return all
}

// sendRoom follows a file's content, whose holes would undo it.
func (s *sender) sendRoom(room []extent) {
	for _, e := range room {
		s.out.op(opAllocate)
		s.out.int(e.offset)
		s.out.int(e.length)
	}
}

// allocate gives a part of a file its room, as far as the disk has it and its file system can. The data matters more:
// a pass that failed here would leave a copy that can never be settled.
func (a *applier) allocate(fd int, e extent) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}

	missing := e.length
	if e.offset == 0 && e.length >= st.Size {
		missing -= st.Blocks * 512
	}

	if missing > 0 && (a.room == nil || missing < a.room()) {
		_ = unix.Fallocate(fd, 0, e.offset, e.length)
	}

	return nil
}
