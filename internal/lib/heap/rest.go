package heap

import (
	"context"
	"time"
)

const (
	// restInterval is long, because a trickle of requests can lead to a release in each.
	restInterval = 30 * time.Second
	// restBytes is what a quiet process allocates in that time.
	restBytes = quietBytes * uint64(restInterval/checkInterval)
)

// ReleaseAtRest gives free memory back to the kernel whenever the process has come to rest after some work, until ctx
// is done. It is for a process that sets its own limit and room for garbage, and so cannot use [Manage].
func ReleaseAtRest(ctx context.Context) {
	watchRest(ctx, collector{read: readUsage, release: release})
}

func watchRest(ctx context.Context, gc collector) {
	tick := time.NewTicker(restInterval)
	defer tick.Stop()

	var atCheck, atRelease uint64 // the bytes that had been allocated by then
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		allocated := gc.read().allocated
		if allocated-atCheck < restBytes && allocated-atRelease > minGrowthBytes {
			gc.release()
			atRelease = allocated
		}
		atCheck = allocated
	}
}
