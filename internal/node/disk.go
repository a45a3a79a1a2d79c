package node

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	imagetypes "github.com/moby/moby/api/types/image"

	"shoal.dev/shoal/internal/doctor"
	"shoal.dev/shoal/internal/engine"
)

const (
	diskCheckInterval = time.Minute
	// minImageIdleTime is how long an image must be unused before it may be removed.
	minImageIdleTime = 24 * time.Hour
	// diskHysteresis is how many percentage points below the limit usage must fall before a full node takes tasks
	// again. It prevents flapping.
	diskHysteresis = 5
)

// diskMonitor watches a swarm member's disk usage. Above cleanupPercent it removes the images that it has seen unused
// for [minImageIdleTime], longest unused first. Above fullPercent the node takes no new tasks. Running tasks are not
// affected.
type diskMonitor struct {
	cleanupPercent int // 0 disables cleanup
	fullPercent    int // 0 disables the limit

	engine interface {
		List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error)
		Images(ctx context.Context, o engine.ImageListOptions) ([]imagetypes.Summary, error)
		RemoveImage(ctx context.Context, ref string, force bool) ([]imagetypes.DeleteResponse, error)
	}
	used func() (percent int, err error)
	now  func() time.Time
	log  *slog.Logger

	fullAt    atomic.Int64         // see diskFull
	idleSince map[string]time.Time // by image ID, for unused images
}

func newDiskMonitor(n *localNode) *diskMonitor {
	return &diskMonitor{
		cleanupPercent: n.cfg.DiskCleanup,
		fullPercent:    n.cfg.DiskFull,
		engine:         n.engine,
		used:           func() (int, error) { return diskUsed(n.cfg.DataRoot) },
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

// run checks the disk periodically until ctx is done.
func (m *diskMonitor) run(ctx context.Context) error {
	tick := time.NewTicker(diskCheckInterval)
	defer tick.Stop()

	for {
		if err := m.check(ctx); err != nil && ctx.Err() == nil {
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

func (m *diskMonitor) check(ctx context.Context) error {
	used, err := m.used()
	if err != nil {
		return err
	}

	err = m.pruneImages(ctx, used)
	if afterPrune, err := m.used(); err == nil {
		used = afterPrune
	}

	fullAt := m.diskFull()
	switch {
	case m.fullPercent > 0 && used > m.fullPercent && fullAt == 0:
		m.fullAt.Store(int64(used))
		m.log.Warn("the disk is nearly full: the node takes no new tasks", "used", used, "limit", m.fullPercent)
	case fullAt > 0 && (m.fullPercent == 0 || used <= m.fullPercent-diskHysteresis):
		m.fullAt.Store(0)
		m.log.Info("the disk has room: the node takes tasks again", "used", used)
	}

	return err
}

// pruneImages updates idleSince and removes idle images while usage is above cleanupPercent.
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
	var old []imagetypes.Summary
	for _, img := range images {
		if inUse[img.ID] {
			continue
		}

		since, ok := m.idleSince[img.ID]
		if !ok {
			since = m.now()
		}

		idle[img.ID] = since
		if m.now().Sub(since) >= minImageIdleTime {
			old = append(old, img)
		}
	}

	m.idleSince = idle
	if m.cleanupPercent == 0 {
		return nil
	}

	slices.SortFunc(old, func(a, b imagetypes.Summary) int {
		return cmp.Or(idle[a.ID].Compare(idle[b.ID]), cmp.Compare(a.ID, b.ID))
	})

	for _, img := range old {
		if used <= m.cleanupPercent {
			return nil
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
