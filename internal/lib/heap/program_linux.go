package heap

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// A process rests if it allocates less than restBytes in a restInterval. Health checks and an open console do not
	// disturb that, and a deploy does.
	restInterval = 30 * time.Second
	restBytes    = 16 << 20
	// maxRestIntervals is the longest time between two unmappings at rest, since small jobs touch pages too.
	maxRestIntervals = 20
)

// UnmapProgramAtRest calls [UnmapProgram] when the process has come to rest, until ctx is done.
func UnmapProgramAtRest(ctx context.Context) {
	watchRest(ctx, readUsage, UnmapProgram)
}

func watchRest(ctx context.Context, read func() usage, unmap func()) {
	tick := time.NewTicker(restInterval)
	defer tick.Stop()

	rested, before := 0, read().allocated
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		now := read().allocated
		if now-before >= restBytes {
			rested = 0
		} else {
			if rested%maxRestIntervals == 0 {
				unmap()
			}
			rested++
		}
		before = now
	}
}

// UnmapProgram takes the program's code and constants out of the process's resident memory. Nearly all of them have
// been touched once, and few are needed at rest. They stay in the kernel's cache, from which the next use maps them
// again, and the kernel can drop the others like any cached file.
func UnmapProgram() {
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return
	}

	for _, m := range unchangedProgramMappings(string(smaps), reflect.ValueOf(readUsage).Pointer()) {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, m.start, m.end-m.start, unix.MADV_DONTNEED) // it is only advice
	}
}

// mapping is an entry of /proc/self/smaps.
type mapping struct {
	start, end    uintptr
	device, inode string
	// mayDiffer is set if pages may differ from the file: the mapping is writable, or a loader or debugger has written
	// to it. Unmapping them would lose those changes.
	mayDiffer bool
}

// unchangedProgramMappings returns the mappings that equal their file, which is the one that holds the address code.
func unchangedProgramMappings(smaps string, code uintptr) []mapping {
	var (
		all     []mapping
		program mapping
	)
	for line := range strings.Lines(smaps) {
		fields := strings.Fields(line)
		switch {
		case len(fields) >= 5 && !strings.HasSuffix(fields[0], ":"):
			m := mapping{device: fields[3], inode: fields[4], mayDiffer: strings.Contains(fields[1], "w")}
			if _, err := fmt.Sscanf(fields[0], "%x-%x", &m.start, &m.end); err != nil {
				return nil
			}

			all = append(all, m)
			if m.start <= code && code < m.end {
				program = m
			}
		case len(fields) >= 2 && len(all) > 0 && (fields[0] == "Anonymous:" || fields[0] == "Swap:"):
			last := &all[len(all)-1]
			last.mayDiffer = last.mayDiffer || fields[1] != "0"
		}
	}

	return slices.DeleteFunc(all, func(m mapping) bool {
		return m.mayDiffer || m.device != program.device || m.inode != program.inode
	})
}
