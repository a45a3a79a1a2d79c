package consensus

import (
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"
)

// minUnmapBytes is the size of the log's file from which its mapped pages matter.
const minUnmapBytes = 8 << 20

// unmapPages takes the pages of the log's file out of the process's resident memory. bbolt keeps every page that it
// has touched mapped, though few entries are ever read again. The pages stay in the kernel's cache for those.
func (s *logStore) unmapPages() error {
	return s.db.View(func(tx *bbolt.Tx) error { // bbolt cannot move the mapping during a transaction
		if tx.Size() < minUnmapBytes {
			return nil
		}

		// The mapping is shared and read-only, so nothing is lost.
		_, _, errno := unix.Syscall(unix.SYS_MADVISE, s.db.Info().Data, uintptr(tx.Size()), unix.MADV_DONTNEED)
		if errno != 0 {
			return errno
		}

		return nil
	})
}
