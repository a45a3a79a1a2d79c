package containerd

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

// gcDelay batches removals into one garbage collection.
const gcDelay = 500 * time.Millisecond

// scheduleGC requests a garbage collection. It does not block.
func (e *Engine) scheduleGC() { wait.Wake(e.gcDue) }

// runGC runs scheduled garbage collections until ctx is done. containerd's own scheduler is not enough: it misses
// removals that happen during a collection, and leaves their garbage until the next removal.
func (e *Engine) runGC(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.gcDue:
		}

		if wait.Sleep(ctx, gcDelay) != nil {
			return
		}

		if err := e.images.CollectGarbage(ctx); err != nil && ctx.Err() == nil {
			e.cfg.Log.Warn("cannot free the disk space of removed containers; the next removal retries", "error", err)
		}
	}
}
