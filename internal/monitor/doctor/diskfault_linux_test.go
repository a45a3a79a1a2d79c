package doctor

import (
	"testing"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/usage"
)

func TestWhatAFullDiskLacks(t *testing.T) {
	const plenty = 1 << 20
	for want, free := range map[usage.DiskFault]struct{ blocks, inodes uint64 }{
		"":                        {plenty, plenty},
		usage.DiskNoSpace:         {0, plenty},
		usage.DiskNoInodes:        {plenty, 0},
		usage.DiskNoSpaceOrInodes: {0, 0},
	} {
		disk := &unix.Statfs_t{Bsize: 4096, Blocks: plenty, Bavail: free.blocks, Files: plenty, Ffree: free.inodes}
		if got := findDiskFault(t.TempDir(), disk); got != want {
			t.Errorf("with %+v free: got %q, want %q", free, got, want)
		}
	}
}
