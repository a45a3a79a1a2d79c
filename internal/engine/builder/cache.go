package builder

import (
	"context"
	"time"

	buildkit "github.com/moby/buildkit/client"
	"github.com/moby/moby/api/types/build"

	"shoal.dev/shoal/internal/engine"
)

// Limits for the automatic garbage collection of the build cache.
const (
	maxSourceAge  = 48 * time.Hour
	maxSourceSize = 512 << 20 // bytes of contexts and RUN --mount caches older than maxSourceAge
	maxCacheAge   = 60 * 24 * time.Hour
)

// gcPolicy returns the rules for trimming the cache after builds, in order of precedence.
func gcPolicy(p engine.BuildCachePolicy) []buildkit.PruneInfo {
	if p.Rules == nil {
		p.Rules = defaultGCRules(p.Limits)
	}

	var policy []buildkit.PruneInfo
	for _, r := range p.Rules {
		policy = append(policy, buildkit.PruneInfo{
			All:           r.All,
			Filter:        r.Filters,
			KeepDuration:  r.Unused,
			ReservedSpace: r.Reserved,
			MaxUsedSpace:  r.MaxUsed,
			MinFreeSpace:  r.MinFree,
		})
	}

	return policy
}

func defaultGCRules(limits engine.PruneBuildOptions) []engine.PruneBuildOptions {
	sources := engine.PruneBuildOptions{
		Filters: []string{"type==source.local,type==exec.cachemount,type==source.git.checkout"},
		Unused:  maxSourceAge,
		MaxUsed: maxSourceSize,
	}
	old, all := limits, limits
	old.Unused = maxCacheAge
	all.All = true
	if limits.Reserved == 0 && limits.MaxUsed == 0 && limits.MinFree == 0 {
		return []engine.PruneBuildOptions{sources, old} // a rule without any limit would remove everything
	}

	return []engine.PruneBuildOptions{sources, old, limits, all}
}

// neverUsed reports whether nothing has ever been built, so that cache requests need not start BuildKit.
func (b *Builder) neverUsed() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.running == nil && !exists(b.cfg.Root)
}

// BuildCache implements engine.Builder.
func (b *Builder) BuildCache(ctx context.Context) ([]build.CacheRecord, error) {
	if b.neverUsed() {
		return nil, nil
	}
	if records, ok := b.cacheAtRest(ctx); ok {
		return records, nil
	}

	// Someone who asks every minute must not keep BuildKit running.
	bk, release, err := b.acquireAndStay(0)
	if err != nil {
		return nil, err
	}
	defer release()

	return bk.listCache(ctx)
}

func (bk *instance) listCache(ctx context.Context) ([]build.CacheRecord, error) {
	all, err := bk.client.DiskUsage(ctx)
	if err != nil {
		return nil, err
	}

	records := make([]build.CacheRecord, len(all))
	for i, u := range all {
		records[i] = build.CacheRecord{
			ID:          u.ID,
			Parents:     u.Parents,
			Type:        string(u.RecordType),
			Description: u.Description,
			InUse:       u.InUse,
			Shared:      u.Shared,
			Size:        u.Size,
			CreatedAt:   u.CreatedAt,
			LastUsedAt:  u.LastUsedAt,
			UsageCount:  u.UsageCount,
		}
	}

	return records, nil
}

// PruneBuildCache implements engine.Builder.
func (b *Builder) PruneBuildCache(ctx context.Context, o engine.PruneBuildOptions) (*build.CachePruneReport, error) {
	report := &build.CachePruneReport{CachesDeleted: []string{}}
	if b.neverUsed() {
		return report, nil
	}

	bk, release, err := b.acquire()
	if err != nil {
		return nil, err
	}
	defer release()

	pruned := make(chan buildkit.UsageInfo)
	done := make(chan error, 1)
	opts := []buildkit.PruneOption{
		buildkit.WithFilter(o.Filters),
		buildkit.WithKeepOpt(o.Unused, o.Reserved, o.MaxUsed, o.MinFree),
	}
	if o.All {
		opts = append(opts, buildkit.PruneAll)
	}

	go func() { done <- bk.client.Prune(ctx, pruned, opts...); close(pruned) }()
	for u := range pruned {
		report.CachesDeleted = append(report.CachesDeleted, u.ID)
		report.SpaceReclaimed += uint64(u.Size)
	}

	return report, <-done
}
