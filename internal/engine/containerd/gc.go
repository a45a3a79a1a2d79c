package containerd

import (
	"context"
	"time"
)

// gcDelay is how long garbage waits, so that one collection serves many removals.
const gcDelay = 500 * time.Millisecond

// scheduleGC says that there is something to collect soon.
func (e *Engine) scheduleGC() {
	select {
	case e.gcDue <- struct{}{}:
	default: // a collection is due already
	}
}

// runGC collects after removals, until ctx ends. containerd's own scheduler cannot be left to it: it drops
// what is removed while a collection deletes files, and then waits for the next removal of something else.
func (e *Engine) runGC(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.gcDue:
		}

		wait := time.NewTimer(gcDelay)
		select {
		case <-ctx.Done():
			wait.Stop()
			return
		case <-wait.C:
		}

		if err := e.images.CollectGarbage(ctx); err != nil && ctx.Err() == nil {
			e.cfg.Log.Warn("cannot free what removed containers held; the next removal tries again", "error", err)
		}
	}
}
