package overlay

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/lib/wait"
)

// The pause between two batches grows with the number of sandboxes, as their cost does.
const (
	batchPausePerSandbox = 30 * time.Millisecond
	maxBatchPause        = 300 * time.Millisecond
)

// vipBatcher postpones new VIPs and backends for the sandboxes that already exist. Every sandbox has its own copy of
// the rules, so starting N tasks would otherwise take N² transactions.
//
// Removals are never postponed. A sandbox also catches up before its DNS query is answered, so that a client which
// resolves a service's name finds its current backends.
type vipBatcher struct {
	running    atomic.Bool   // whether runVIPBatches is there to do the work
	generation atomic.Uint64 // counts the postponed changes
	due        chan struct{} // capacity 1
}

// postpone schedules an update of all sandboxes. If it returns false, the caller must update them.
func (b *vipBatcher) postpone() bool {
	if !b.running.Load() {
		return false
	}

	b.generation.Add(1)
	wait.Wake(b.due)

	return true
}

// runVIPBatches applies postponed changes until ctx is done. The first one after a quiet period does not wait.
func (set *sandboxSet) runVIPBatches(ctx context.Context) {
	set.batcher.running.Store(true)
	defer set.batcher.running.Store(false)

	for {
		select {
		case <-set.batcher.due:
		case <-ctx.Done():
			return
		}

		generation := set.batcher.generation.Load()
		all := set.all()
		var group errgroup.Group
		group.SetLimit(maxParallelUpdates)
		for _, sb := range all {
			group.Go(func() error { set.catchUpVIPs(sb); return nil })
		}
		_ = group.Wait()

		set.dns.SetApplied(generation)
		set.dns.Flush()

		if wait.Sleep(ctx, min(time.Duration(len(all))*batchPausePerSandbox, maxBatchPause)) != nil {
			return
		}
	}
}

// catchUpContainer calls catchUpVIPs for the container with an ID, if it still exists.
func (set *sandboxSet) catchUpContainer(id string) {
	set.mu.Lock()
	sb := set.byID[id]
	set.mu.Unlock()

	if sb != nil {
		set.catchUpVIPs(sb)
	}
}

// catchUpVIPs applies the postponed changes to sb. A failure is left to the next repair.
func (set *sandboxSet) catchUpVIPs(sb *sandbox) {
	if sb.vipGeneration.Load() == set.batcher.generation.Load() {
		return
	}

	sb.mu.Lock()
	defer sb.mu.Unlock()

	generation := set.batcher.generation.Load()
	if set.hasNamespace(sb) {
		if err := set.applyVIPs(sb); err != nil {
			set.cfg.Log.Warn("cannot add new backends to a container", "container", sb.ID, "error", err)
		}
	}

	sb.vipGeneration.Store(generation)
}
