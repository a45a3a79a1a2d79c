// Package heap gives a process's unused memory back to the kernel once a burst of work is over. On its own, Go keeps
// twice the live heap, and takes minutes to release what a burst has added.
package heap

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	checkInterval = 5 * time.Second
	// A process is quiet if it allocates less than this in a checkInterval. An idle manager allocates half of it.
	quietBytes = 1 << 20
	// A release takes a full collection, so it waits until memory has grown by minGrowthBytes and by one part in
	// minGrowthParts.
	minGrowthBytes = 1 << 20
	minGrowthParts = 8
)

// ReleaseWhenQuiet releases unused memory whenever the process has grown and then come to rest, until ctx is done.
func ReleaseWhenQuiet(ctx context.Context) { watchUsage(ctx, readUsage, debug.FreeOSMemory) }

func watchUsage(ctx context.Context, read func() usage, release func()) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()

	var allocated, floor uint64 // floor is the least that the process has held since the last release
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		now := read()
		floor = min(floor, now.held)
		if now.allocated-allocated < quietBytes && now.held-floor > max(minGrowthBytes, floor/minGrowthParts) {
			release()
			floor = read().held
		}

		allocated = now.allocated
	}
}

// usage is the runtime's account of its memory, in bytes.
type usage struct {
	allocated uint64 // since the process began
	held      uint64 // taken from the kernel and not released
}

func readUsage() usage {
	s := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(s)
	return usage{allocated: s[0].Value.Uint64(), held: s[1].Value.Uint64() - s[2].Value.Uint64()}
}
