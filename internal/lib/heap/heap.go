// Package heap keeps a process's memory close to what it needs. On its own, Go lets the heap grow to twice the live
// data however slowly that happens, takes minutes to release what a burst has added, and ignores a cgroup's limit.
//
// Three rules change that:
//
//   - The room for garbage follows the rate of allocation, and a large heap has less of it than a small one.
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

	// The room for garbage lasts for collectionInterval. It is at least calmPercent of the live data and minRoomBytes,
	// below which there is too little to gain. It is at most fullPercent, and beyond largeBytes at most busyPercent.
	// A heap below minRoomBytes has fullPercent, and in a burst up to minRoomBytes and burstPercent.
	collectionInterval = 10 * time.Second
	calmPercent        = 25
	busyPercent        = 50
	fullPercent        = 100
	burstPercent       = 400
	minRoomBytes       = 32 << 20
	largeBytes         = 192 << 20

	// On a small server, one part in roomParts of the limit takes the place of minRoomBytes. The few objects that survive
	// a burst are scattered over all of its room, and keep much of it from going back to the kernel.
	// Below smallLimitBytes, no heap gets more than that part or busyPercent, and one at rest gets calmPercent.
	roomParts       = 128
	smallLimitBytes = 1 << 30

	// limitPercent is the runtime's share of the available memory. The rest is for the program's code, the kernel's
	// socket buffers and child processes.
	limitPercent = 80
)

// Manage applies the package's rules until ctx is done. GOGC and GOMEMLIMIT in the environment take precedence.
func Manage(ctx context.Context) {
	collected := make(chan struct{}, 1)
	notifyCollections(ctx, collected)

	watchUsage(ctx, collector{
		read:       readUsage,
		release:    release,
		setPercent: func(percent int) { debug.SetGCPercent(percent) },
		fitLimit:   fitLimit,
		ran:        collected,
	})
}

// release gives all free memory back to the kernel.
func release() {
	runtime.GC() // pooled buffers survive one collection
	debug.FreeOSMemory()
}

// fitLimit sets the runtime's limit from the machine's memory or the cgroup's limit, whichever is less. Both can
// change while the process runs. It returns the limit in force.
func fitLimit() uint64 {
	available, err := memlimit.FromSystem()
	if err != nil || os.Getenv("GOMEMLIMIT") != "" {
		return uint64(debug.SetMemoryLimit(-1))
	}

	if cgroup, err := memlimit.FromCgroup(); err == nil {
		available = min(available, cgroup)
	}

	limit := available / 100 * limitPercent
	debug.SetMemoryLimit(int64(limit))
	return limit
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
	fitLimit   func() uint64
	ran        <-chan struct{}
}

func watchUsage(ctx context.Context, gc collector) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()

	var (
		allocated uint64  // as of checkedAt
		rate      float64 // bytes allocated per second, in the interval before checkedAt
		floor     uint64  // the least that the process has held since the last release
		checkedAt = time.Now()
		percent   = fullPercent
		usersRoom = os.Getenv("GOGC") != ""
		limit     = gc.fitLimit()
	)
	setPercent := func(p int) {
		if p != percent && !usersRoom { // a change stops the world
			percent = p
			gc.setPercent(p)
		}
	}

	for {
		select {
		case <-gc.ran: // a burst gets its room after one collection, without waiting for the check
			now := gc.read()
			current := float64(now.allocated-allocated) / max(time.Since(checkedAt), time.Second).Seconds()
			setPercent(roomPercent(now.live, limit, max(rate, current)))
			continue
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		now := gc.read()
		recent := now.allocated - allocated
		rate = float64(recent) / checkInterval.Seconds()
		setPercent(roomPercent(now.live, limit, rate))
		if now.held > min(largeBytes, limit/2) { // a low limit keeps a process small, and may have been raised
			limit = gc.fitLimit()
		}

		// A large manager is never quiet, but it can be calm. It would fill its room again, so only more counts.
		floor = min(floor, now.held)
		growth := now.held - floor
		quiet := recent < quietBytes && growth > max(minGrowthBytes, floor/minGrowthParts)
		calm := percent < busyPercent && growth > now.live/100*uint64(percent)+floor/minGrowthParts
		if quiet || calm {
			gc.release()
			floor = gc.read().held
		}

		allocated, checkedAt = now.allocated, time.Now()
	}
}

// roomPercent returns the room for garbage, as GOGC states it, for a process that allocates rate bytes a second.
func roomPercent(live, limit uint64, rate float64) int {
	percentOf := func(bytes float64) float64 { return 100 * bytes / float64(max(live, 1)) }
	minRoom := percentOf(float64(min(minRoomBytes, limit/roomParts)))
	least := min(fullPercent, max(calmPercent, minRoom))
	most := min(fullPercent, max(busyPercent, percentOf(largeBytes)))
	if limit < smallLimitBytes {
		least, most = calmPercent, busyPercent
	}
	most = max(most, min(burstPercent, minRoom))

	return int(min(most, max(least, percentOf(rate*collectionInterval.Seconds()))))
}

// usage is the runtime's account of its memory, in bytes.
type usage struct {
	allocated uint64 // since the process began
	held      uint64 // taken from the kernel and not released
	live      uint64 // heap and stacks, as of the last collection
}

// Allocated returns how many bytes the process has allocated since it began.
func Allocated() uint64 { return readUsage().allocated }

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
