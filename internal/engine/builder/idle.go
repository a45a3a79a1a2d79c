package builder

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/moby/api/types/build"
	"github.com/opencontainers/go-digest"
)

const (
	// defaultIdleTimeout is how long BuildKit stays after a build. It trims its cache up to a minute after a build, and
	// must not end before that.
	defaultIdleTimeout = 2 * time.Minute
	// listingTimeout limits the listing of the cache before an idle BuildKit ends. A new build waits for it.
	listingTimeout = 30 * time.Second
)

// idleTimer calls onIdle once no request is under way and its deadline has passed.
type idleTimer struct {
	mu     sync.Locker // held for all methods, and for onIdle
	onIdle func()

	requests int
	deadline time.Time
	timer    *time.Timer
}

func (t *idleTimer) begin() { t.requests++ }

// end ends a request, and moves the deadline to at least stay from now.
func (t *idleTimer) end(stay time.Duration) {
	t.requests--
	if until := time.Now().Add(stay); until.After(t.deadline) {
		t.deadline = until
	}

	t.stop()
	t.timer = time.AfterFunc(time.Until(t.deadline), func() {
		t.mu.Lock()
		defer t.mu.Unlock()

		// A request may have begun, and even ended, while this waited for the lock.
		if t.requests == 0 && !time.Now().Before(t.deadline) {
			t.onIdle()
		}
	})
}

func (t *idleTimer) stop() {
	if t.timer != nil {
		t.timer.Stop()
	}
}

// acquire returns BuildKit for a request that may change its cache. The caller must call release, unless err is set.
func (b *Builder) acquire() (bk *instance, release func(), err error) {
	return b.acquireAndStay(cmp.Or(b.cfg.IdleTimeout, defaultIdleTimeout))
}

// acquireAndStay returns BuildKit, which runs at least until stay after the call of release.
func (b *Builder) acquireAndStay(stay time.Duration) (bk *instance, release func(), err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.lastListing = nil
	b.idle.begin()
	bk, err = b.ensureStarted()
	if err != nil {
		b.idle.end(0)
		return nil, nil, err
	}

	return bk, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.idle.end(stay)
	}, nil
}

// stopIdle ends BuildKit, which holds about 100 MB after some builds. The caller must hold [Builder.mu].
func (b *Builder) stopIdle() {
	if b.closed || b.running == nil {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), listingTimeout)
	defer cancel()

	// Without a listing, the next question about the cache starts BuildKit again.
	if images, err := b.imageDigests(ctx); err == nil {
		records, err := b.running.listCache(ctx)
		if err == nil && !slices.ContainsFunc(records, func(r build.CacheRecord) bool { return r.InUse }) {
			b.lastListing = &cacheListing{records: records, images: images}
		}
	}

	b.running.stop()
	b.running = nil
}

// cacheListing is the cache as BuildKit left it, so that whoever watches the disk need not start BuildKit.
type cacheListing struct {
	records []build.CacheRecord
	images  []digest.Digest // the images at that time, which decide what is [build.CacheRecord.Shared]
}

// cacheAtRest returns the cache's records if BuildKit does not run and its last listing still holds.
func (b *Builder) cacheAtRest(ctx context.Context) ([]build.CacheRecord, bool) {
	b.mu.Lock()
	listing := b.lastListing
	b.mu.Unlock()
	if listing == nil {
		return nil, false
	}

	images, err := b.imageDigests(ctx)
	if err != nil || !slices.Equal(images, listing.images) {
		return nil, false
	}
	return slices.Clone(listing.records), true
}

// imageDigests returns the distinct digests of the engine's images, sorted.
func (b *Builder) imageDigests(ctx context.Context) ([]digest.Digest, error) {
	images, err := b.cfg.Containerd.ImageService().List(namespaces.WithNamespace(ctx, b.cfg.Namespace))
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}

	digests := make([]digest.Digest, len(images))
	for i, image := range images {
		digests[i] = image.Target.Digest
	}

	slices.Sort(digests)
	return slices.Compact(digests), nil
}
