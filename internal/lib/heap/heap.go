// Package heap keeps a process's memory close to what it needs. On its own, Go lets the heap grow to twice the live
// data however slowly that happens, takes minutes to release what a burst has added, and ignores a cgroup's limit.
//
// Three rules change that (ADR 73):
//
//   - The room for garbage follows the rate of allocation, so a large heap has Go's full room only while it is busy.
//   - Once a burst is over, what it has added goes back to the kernel.
//   - Near the limit of the cgroup or the machine, the collector runs as often as it must.
package heap

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

const (
	checkInterval = 5 * time.Second
	// A process is quiet if it allocates less than this in a checkInterval. An idle manager allocates half of it.
	quietBytes = 1 << 20
	// A release takes a full collection, so it waits until memory has grown by minGrowthBytes and by one part in
	// minGrowthParts.
	minGrowthBytes = 1 << 20
	minGrowthParts = 8

	// The room for garbage lasts for collectionInterval, but is between minPercent and maxPercent of the live data.
	// Below minRoomBytes there is too little to gain.
	collectionInterval = 10 * time.Second
	minPercent         = 25
	maxPercent         = 100
	minRoomBytes       = 32 << 20

	// limitPercent is the runtime's share of the available memory. The rest is for the program's code, the kernel's
	// socket buffers and child processes.
	limitPercent = 80
)

// Manage applies the package's rules until ctx is done. GOGC and GOMEMLIMIT in the environment take precedence.
func Manage(ctx context.Context) {
	if available, ok := availableMemory(); ok && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(available / 100 * limitPercent))
	}

	setPercent := func(int) {}
	if os.Getenv("GOGC") == "" {
		setPercent = func(percent int) { debug.SetGCPercent(percent) }
	}

	collected := make(chan struct{}, 1)
	notifyCollections(ctx, collected)
	watchUsage(ctx, collector{read: readUsage, release: debug.FreeOSMemory, setPercent: setPercent, ran: collected})
}

// availableMemory returns the machine's memory or the cgroup's limit, whichever is less.
func availableMemory() (bytes uint64, ok bool) {
	bytes, err := memlimit.FromSystem()
	if err != nil {
		return 0, false
	}

	if cgroup, err := memlimit.FromCgroup(); err == nil {
		bytes = min(bytes, cgroup)
	}

	return bytes, true
}

// notifyCollections signals c after every collection until ctx is done. It does not block.
func notifyCollections(ctx context.Context, c chan<- struct{}) {
	runtime.AddCleanup(new(*byte), func(struct{}) { // a pointer, since tiny objects are freed only in groups
		select {
		case c <- struct{}{}:
		default:
		}

		if ctx.Err() == nil {
			notifyCollections(ctx, c)
		}
	}, struct{}{})
}

// collector is the runtime's garbage collector.
type collector struct {
	read       func() usage
	release    func()
	setPercent func(int)
	ran        <-chan struct{}
}

func watchUsage(ctx context.Context, gc collector) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()

	var (
		allocated uint64 // as of checkedAt
		floor     uint64 // the least that the process has held since the last release
		checkedAt = time.Now()
		percent   = maxPercent
	)
	for {
		select {
		case <-gc.ran:
			if percent < maxPercent { // a burst gets its room after one collection, without waiting for the check
				now := gc.read()
				percent = max(percent, roomPercent(now.live, now.allocated-allocated, time.Since(checkedAt)))
				gc.setPercent(percent)
			}

			continue
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		now := gc.read()
		recent := now.allocated - allocated
		if p := roomPercent(now.live, recent, checkInterval); p != percent {
			percent = p
			gc.setPercent(percent)
		}

		// A process with a reduced room is as calm as it gets. It would fill that room again, so only more counts.
		floor = min(floor, now.held)
		growth := now.held - floor
		quiet := recent < quietBytes && growth > max(minGrowthBytes, floor/minGrowthParts)
		calm := percent <= maxPercent/2 && growth > now.live/100*uint64(percent)+floor/minGrowthParts
		if quiet || calm {
			gc.release()
			floor = gc.read().held
		}

		allocated, checkedAt = now.allocated, time.Now()
	}
}

// roomPercent returns the room for garbage, as GOGC states it, for a process that has allocated so much in a period.
func roomPercent(live, allocated uint64, period time.Duration) int {
	room := max(minRoomBytes, float64(allocated)*collectionInterval.Seconds()/max(period, time.Millisecond).Seconds())
	return int(max(minPercent, min(maxPercent, 100*room/float64(live+1))))
}

// usage is the runtime's account of its memory, in bytes.
type usage struct {
	allocated uint64 // since the process began
	held      uint64 // taken from the kernel and not released
	live      uint64 // heap and stacks, as of the last collection
}

func readUsage() usage {
	s := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/stack:bytes"},
	}
	metrics.Read(s)

	return usage{
		allocated: s[0].Value.Uint64(),
		held:      s[1].Value.Uint64() - s[2].Value.Uint64(),
		live:      s[3].Value.Uint64() + s[4].Value.Uint64(),
	}
}
