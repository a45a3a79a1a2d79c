package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	imagetypes "github.com/moby/moby/api/types/image"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/monitor/doctor"
)

const (
	diskCheckInterval = time.Minute
	// diskGlanceInterval is how often the usage alone is read. A few builds can fill a disk between two checks.
	diskGlanceInterval = 5 * time.Second
	// arrivalGrace is how long a new image stays in any case, since a task may be about to use it.
	arrivalGrace = 10 * time.Second
	// pruneTimeout limits the clearing of the build cache.
	pruneTimeout = 2 * time.Minute
	// minImageIdleTime is how long an image must be unused before it is removed from a disk that is not full.
	minImageIdleTime = 24 * time.Hour
	// diskHysteresis is how many percentage points below the limit usage must fall before a full node takes tasks
	// again. It prevents flapping.
	diskHysteresis = 5
)

// diskMonitor watches a swarm member's disk usage. Above cleanupPercent it removes the images that it has seen unused
// for [minImageIdleTime], longest unused first. Above fullPercent it removes the other unused images too, and if that
// is not enough the node takes no new tasks. Running tasks and images that no registry has are not affected.
// The build cache goes before the images, by the same rules, and kept logs after them.
type diskMonitor struct {
	cleanupPercent int // 0 disables cleanup
	fullPercent    int // 0 disables the limit
	// buildPercent is the usage from which builds are refused, or 0 if unknown. On a small disk it is the lower limit.
	buildPercent int

	engine interface {
		List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error)
		Images(ctx context.Context, o engine.ImageListOptions) ([]imagetypes.Summary, error)
		InspectImage(ctx context.Context, ref string, p *ocispec.Platform) (*imagetypes.InspectResponse, error)
		RemoveImage(ctx context.Context, ref string, force bool) ([]imagetypes.DeleteResponse, error)
	}
	builder interface { // may be nil
		PruneBuildCache(ctx context.Context, o engine.PruneBuildOptions) (*build.CachePruneReport, error)
	}
	logs LogStore // may be nil
	used func() (percent int, err error)
	now  func() time.Time
	log  *slog.Logger

	fullAt    atomic.Int64         // see diskFull
	idleSince map[string]time.Time // by image ID, for unused images
	arrivedAt map[string]time.Time // by image ID; zero for those of the first check, and those that have been used
	checkedAt time.Time
	lastUsed  int  // the usage after that check
	hasSpared bool // it has left an image for its arrivalGrace
}

func newDiskMonitor(n *localNode) *diskMonitor {
	return &diskMonitor{
		cleanupPercent: n.cfg.DiskCleanup,
		fullPercent:    n.cfg.DiskFull,
		buildPercent:   buildLimit(n.cfg.DataRoot),
		engine:         n.engine,
		builder:        n.machine.Builder,
		logs:           n.machine.Logs,
		used:           func() (int, error) { return n.machine.diskUsed(n.cfg.DataRoot) },
		now:            time.Now,
		log:            n.log,
	}
}

// diskUsed returns the usage of dir's file system as df does: in percent of the space available to non-root users,
// rounded up.
func diskUsed(dir string) (int, error) {
	d, err := doctor.DiskUsage(dir)
	return d.Used, err
}

// buildLimit returns the usage of dir's file system, in percent, above which only [engine.DiskReserve] is left.
func buildLimit(dir string) int {
	d, err := doctor.DiskUsage(dir)
	reserve := uint64(engine.DiskReserve(int64(d.Size)))
	if err != nil || d.Size < 2*reserve { // nobody builds there
		return 0
	}
	return int(100 * (d.Size - reserve) / d.Size)
}

// run checks the disk periodically until ctx is done.
func (m *diskMonitor) run(ctx context.Context) error {
	tick := time.NewTicker(diskGlanceInterval)
	defer tick.Stop()

	for {
		if err := m.checkIfDue(ctx); err != nil && ctx.Err() == nil {
			m.log.Warn("failed to check or free disk space", "error", err)
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// diskFull returns the disk usage, in percent, at which the node stopped accepting tasks, or 0 if it has room.
func (m *diskMonitor) diskFull() int { return int(m.fullAt.Load()) }

// checkIfDue checks after diskCheckInterval, or sooner if something has changed while room is short.
func (m *diskMonitor) checkIfDue(ctx context.Context) error {
	used, err := m.used()
	isUrgent := err == nil && (used != m.lastUsed || m.hasSpared) && (m.isShort(used) || m.diskFull() > 0)
	if !isUrgent && m.now().Sub(m.checkedAt) < diskCheckInterval {
		return nil
	}
	return m.check(ctx)
}

func (m *diskMonitor) check(ctx context.Context) error {
	m.checkedAt, m.hasSpared = m.now(), false
	cacheErr := m.pruneBuildCache(ctx) // the rest may still help
	used, err := m.used()
	if err != nil {
		return err
	}

	err = errors.Join(cacheErr, m.pruneImages(ctx, used), m.shrinkLogs())
	if afterPrune, err := m.used(); err == nil {
		used = afterPrune
	}

	m.lastUsed = used
	fullAt := m.diskFull()
	switch {
	case m.isFull(used) && fullAt == 0:
		m.fullAt.Store(int64(used))
		m.log.Warn("the disk is nearly full: the node takes no new tasks", "used", used, "limit", m.fullPercent)
	case !m.isFull(used) && fullAt > 0:
		m.fullAt.Store(0)
		m.log.Info("the disk has room: the node takes tasks again", "used", used)
	}

	return err
}

// pruneBuildCache clears the build cache, the longest unused first, until there is room.
func (m *diskMonitor) pruneBuildCache(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pruneTimeout)
	defer cancel()

	for _, unused := range []time.Duration{minImageIdleTime, time.Hour, 0} {
		used, err := m.used()
		isDue := m.isShort(used) || used > m.cleanupPercent && unused >= minImageIdleTime
		if err != nil || !isDue || m.cleanupPercent == 0 || m.builder == nil {
			return err
		}

		report, err := m.builder.PruneBuildCache(ctx, engine.PruneBuildOptions{All: true, Unused: unused})
		if err != nil {
			return fmt.Errorf("clear the build cache: %w", err)
		}
		if report.SpaceReclaimed > 0 {
			m.log.Info("cleared build cache: the disk is nearly full", "bytes", report.SpaceReclaimed, "used", used)
		}
	}
	return nil
}

// shrinkLogs deletes kept logs while the usage is above cleanupPercent.
func (m *diskMonitor) shrinkLogs() error {
	if m.logs == nil || m.cleanupPercent == 0 {
		return nil
	}

	return m.logs.Shrink(func() bool {
		used, err := m.used()
		return err != nil || used <= m.cleanupPercent
	})
}

// isFull reports whether the node must refuse tasks at the given usage.
func (m *diskMonitor) isFull(used int) bool {
	limit := m.fullPercent
	if m.isSmall() {
		limit = min(limit, m.buildPercent)
	}
	if m.diskFull() > 0 {
		limit -= diskHysteresis
	}

	return m.fullPercent > 0 && used > limit
}

// isSmall reports whether what builds leave free is over a tenth of the disk.
func (m *diskMonitor) isSmall() bool { return m.buildPercent > 0 && m.buildPercent < 90 }

// isShort reports whether all that can be made or fetched again must go: the disk is full, or builds soon find it so.
func (m *diskMonitor) isShort(used int) bool {
	return m.isFull(used) || m.fullPercent > 0 && m.buildPercent > 0 && used > m.buildPercent-diskHysteresis
}

// noteArrivals updates arrivedAt.
func (m *diskMonitor) noteArrivals(images []imagetypes.Summary, inUse map[string]bool) {
	arrivals := map[string]time.Time{}
	for _, img := range images {
		at, isKnown := m.arrivedAt[img.ID]
		switch {
		case inUse[img.ID]:
			at = time.Time{}
		case !isKnown && m.arrivedAt != nil:
			at = m.now()
		}
		arrivals[img.ID] = at
	}
	m.arrivedAt = arrivals
}

// pruneImages updates idleSince and removes unused images until there is room.
func (m *diskMonitor) pruneImages(ctx context.Context, used int) error {
	containers, err := m.engine.List(ctx, engine.ListOptions{All: true})
	if err != nil {
		return err
	}

	inUse := map[string]bool{}
	for _, c := range containers {
		inUse[c.ImageID] = true
	}

	images, err := m.engine.Images(ctx, engine.ImageListOptions{})
	if err != nil {
		return err
	}

	idle := map[string]time.Time{}
	var unused []imagetypes.Summary
	for _, img := range images {
		if inUse[img.ID] {
			continue
		}

		since, ok := m.idleSince[img.ID]
		if !ok {
			since = m.now()
		}

		idle[img.ID] = since
		unused = append(unused, img)
	}

	m.idleSince = idle
	m.noteArrivals(images, inUse)
	if m.cleanupPercent == 0 {
		return nil
	}

	slices.SortFunc(unused, func(a, b imagetypes.Summary) int {
		return cmp.Or(idle[a.ID].Compare(idle[b.ID]), cmp.Compare(a.ID, b.ID))
	})

	for _, img := range unused {
		due := used > m.cleanupPercent && m.now().Sub(idle[img.ID]) >= minImageIdleTime
		if !due && !m.isShort(used) {
			return nil
		}
		if m.now().Sub(m.arrivedAt[img.ID]) < arrivalGrace {
			m.hasSpared = true
			continue
		}
		if !isSwarmsCopy(img) && !m.isInRegistry(ctx, img.ID) {
			continue
		}

		if err := m.removeImage(ctx, img); err != nil {
			// A new container may be using it. Try the next image.
			m.log.Warn("failed to remove an unused image", "image", img.ID, "error", err)
			continue
		}

		m.log.Info("removed an unused image: the disk is nearly full",
			"image", img.ID, "names", img.RepoTags, "used", used)
		used, err = m.used()
		if err != nil {
			return err
		}
	}

	return nil
}

// isSwarmsCopy reports whether an image is only known as one that was fetched from the swarm. If the node is one of
// its keepers, its blobs stay.
func isSwarmsCopy(img imagetypes.Summary) bool {
	isOwn := func(ref string) bool { return !cluster.IsSwarmImage(ref) }
	return len(img.RepoTags) == 0 && len(img.RepoDigests) > 0 && !slices.ContainsFunc(img.RepoDigests, isOwn)
}

// isInRegistry reports whether an image is known to have been pulled or pushed. Any other may be the only copy.
func (m *diskMonitor) isInRegistry(ctx context.Context, id string) bool {
	img, err := m.engine.InspectImage(ctx, id, nil)
	return err == nil && img.Identity != nil && len(img.Identity.Pull) > 0
}

// removeImage removes all references to an image. Images pinned by services often have only digests, possibly from
// several repositories. It does not force, so an image that has come into use stays.
func (m *diskMonitor) removeImage(ctx context.Context, img imagetypes.Summary) error {
	refs := slices.Concat(img.RepoTags, img.RepoDigests)
	if len(refs) == 0 {
		refs = []string{img.ID}
	}

	for _, ref := range refs {
		// Not found is expected: removing a repository's last tag also removes its digest.
		if _, err := m.engine.RemoveImage(ctx, ref, false); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}

	return nil
}
