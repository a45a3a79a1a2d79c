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
	// diskCheckInterval is how often the disk and the images are looked at.
	diskCheckInterval = time.Minute
	// minImageIdleTime is how long no container may have used an image before it is removed for room.
	minImageIdleTime = 24 * time.Hour
	// diskHysteresis is how many percent of the disk must be free again before a full node takes tasks, so that it does not
	// change its mind with every file.
	diskHysteresis = 5
)

// diskMonitor watches the disk of a member of a swarm. Above cleanup percent it removes images that no container has used for
// [minImageIdleTime] while it has looked, the longest unused first; above full percent the node takes no tasks, until it is
// [diskHysteresis] percent below. What runs is left alone.
type diskMonitor struct {
	cleanupPercent, fullPercent int // percent; 0: never
	engine                      interface {
		List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error)
		Images(ctx context.Context, o engine.ImageListOptions) ([]imagetypes.Summary, error)
		RemoveImage(ctx context.Context, ref string, force bool) ([]imagetypes.DeleteResponse, error)
	}
	used func() (percent int, err error) // of the disk
	now  func() time.Time
	log  *slog.Logger

	fullAt    atomic.Int64         // the percentage with which the node was found full; 0: it is not
	idleSince map[string]time.Time // by ID, the images that are not used, since when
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

// diskUsed is how much of the disk under a folder is used, in percent of what others than root may use, rounded up as by df.
func diskUsed(dir string) (int, error) {
	d, err := doctor.DiskOf(dir)
	return d.Used, err
}

// run looks again and again until ctx ends.
func (m *diskMonitor) run(ctx context.Context) error {
	tick := time.NewTicker(diskCheckInterval)
	defer tick.Stop()
	for {
		if err := m.check(ctx); err != nil && ctx.Err() == nil {
			m.log.Warn("making room on the disk", "error", err)
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// diskFull is the percentage of the disk that was used when the node was found full; 0: it takes tasks.
func (m *diskMonitor) diskFull() int { return int(m.fullAt.Load()) }

func (m *diskMonitor) check(ctx context.Context) error {
	used, err := m.used()
	if err != nil {
		return err
	}

	err = m.pruneImages(ctx, used)
	if again, e := m.used(); e == nil {
		used = again // what was removed counts
	}

	was := m.diskFull()
	switch {
	case m.fullPercent > 0 && used > m.fullPercent && was == 0:
		m.fullAt.Store(int64(used))
		m.log.Warn("the disk is nearly full: the node takes no new tasks", "used", used, "limit", m.fullPercent)
	case was > 0 && (m.fullPercent == 0 || used <= m.fullPercent-diskHysteresis):
		m.fullAt.Store(0)
		m.log.Info("the disk has room: the node takes tasks again", "used", used)
	}

	return err
}

// pruneImages notes which images are not used and, if the disk is that full, removes those that have not been for long.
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
			// A container may have begun to use it; the next one may still go.
			m.log.Warn("removing an image that nobody uses", "image", img.ID, "error", err)
			continue
		}

		m.log.Info("removed an image that nobody uses: the disk is nearly full", "image", img.ID, "names", img.RepoTags, "used", used)
		if used, err = m.used(); err != nil {
			return err
		}
	}

	return nil
}

// removeImage removes an image with all its names: what a service pins has a digest and often no tag, and one digest may have
// come from several repositories. Without force, so that a container that uses it since keeps it.
func (m *diskMonitor) removeImage(ctx context.Context, img imagetypes.Summary) error {
	refs := slices.Concat(img.RepoTags, img.RepoDigests)
	if len(refs) == 0 {
		refs = []string{img.ID}
	}

	for _, ref := range refs {
		// A repository's last tag takes its digest along.
		if _, err := m.engine.RemoveImage(ctx, ref, false); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}

	return nil
}
