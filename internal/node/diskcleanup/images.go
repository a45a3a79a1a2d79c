package diskcleanup

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	imagetypes "github.com/moby/moby/api/types/image"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// arrivalGrace is how long a new image stays in any case, since a task may be about to use it.
	arrivalGrace = 10 * time.Second
	// oldImagesInterval is how often old images are compared with their share, which may take a request to a manager.
	oldImagesInterval = 10 * time.Minute
)

// listUnusedImages updates unused, idleSince and arrivedAt.
func (m *Monitor) listUnusedImages(ctx context.Context) error {
	m.unused = nil
	containers, err := m.cfg.Engine.List(ctx, engine.ListOptions{All: true})
	if err != nil {
		return err
	}

	inUse := map[string]bool{}
	for _, c := range containers {
		inUse[c.ImageID] = true
	}

	images, err := m.cfg.Engine.Images(ctx, engine.ImageListOptions{SharedSize: true})
	if err != nil {
		return err
	}
	m.noteArrivals(images, inUse)

	idle := map[string]time.Time{}
	for _, img := range images {
		if !inUse[img.ID] {
			idle[img.ID] = cmp.Or(m.idleSince[img.ID], m.checkedAt)
			m.unused = append(m.unused, img)
		}
	}

	m.idleSince = idle
	slices.SortFunc(m.unused, func(a, b imagetypes.Summary) int {
		return cmp.Or(idle[a.ID].Compare(idle[b.ID]), cmp.Compare(a.Created, b.Created), cmp.Compare(a.ID, b.ID))
	})
	return nil
}

// selectUnused returns the images that match and have been unused for at least idle, the longest unused first.
func (m *Monitor) selectUnused(idle time.Duration, matches func(imagetypes.Summary) bool) []imagetypes.Summary {
	return slices.DeleteFunc(slices.Clone(m.unused), func(img imagetypes.Summary) bool {
		return m.cfg.Now().Sub(m.idleSince[img.ID]) < idle || !matches(img)
	})
}

// selectReplaceable is like selectUnused, for the images that nobody has tagged, built or loaded by hand.
func (m *Monitor) selectReplaceable(ctx context.Context, idle time.Duration) []imagetypes.Summary {
	return m.selectUnused(idle, func(img imagetypes.Summary) bool {
		return len(img.RepoTags) == 0 && m.cfg.Storage != nil && m.cfg.Storage.IsReplaceable(ctx, img.ID)
	})
}

// selectOld returns those of images that the cluster state does not name. Without a manager's answer, there are none.
func (m *Monitor) selectOld(ctx context.Context, images []imagetypes.Summary) (old []imagetypes.Summary) {
	for batch := range slices.Chunk(images, rpc.MaxImageIDs) {
		var ids []string
		for _, img := range batch {
			ids = append(ids, img.ID)
		}

		oldIDs, err := m.cfg.AskOldImages(ctx, ids)
		if err != nil {
			m.cfg.Log.Debug("cannot ask a manager which images are no longer needed", "error", err)
			return nil
		}

		for _, img := range batch {
			if slices.Contains(oldIDs, img.ID) {
				old = append(old, img)
			}
		}
	}
	return old
}

// trimOldImages removes the old images that exceed their share, however empty the disk is.
func (m *Monitor) trimOldImages(ctx context.Context) {
	if m.cfg.Budget.CleanupPercent == 0 || m.cfg.Now().Sub(m.trimmedAt) < oldImagesInterval {
		return
	}
	m.trimmedAt = m.cfg.Now()

	excessOf := func(images []imagetypes.Summary) []imagetypes.Summary {
		var sizes []int64
		for _, img := range images {
			sizes = append(sizes, img.Size-max(img.SharedSize, 0))
		}
		return images[:m.cfg.Budget.CountExcessImages(sizes)]
	}

	if candidates := m.selectReplaceable(ctx, cluster.ImageGrace); len(excessOf(candidates)) > 0 {
		m.removeImages(ctx, excessOf(m.selectOld(ctx, candidates)), func() bool { return true })
	}
}

// selectUnpacked returns the unused images whose blobs stay on this node after their removal.
func (m *Monitor) selectUnpacked(ctx context.Context) []imagetypes.Summary {
	if m.cfg.Kept == nil {
		return nil
	}

	kept, _ := m.cfg.Kept.KeptImageIDs(ctx) // after an error, this step removes nothing
	return slices.DeleteFunc(m.selectReplaceable(ctx, 0), func(img imagetypes.Summary) bool {
		return !isSwarmsCopy(img) || !slices.Contains(kept, img.ID)
	})
}

// selectFetchable is like selectUnused, for the images that came from a registry or the swarm.
func (m *Monitor) selectFetchable(ctx context.Context, idle time.Duration) []imagetypes.Summary {
	return m.selectUnused(idle, func(img imagetypes.Summary) bool {
		return isSwarmsCopy(img) || m.isInRegistry(ctx, img.ID)
	})
}

// removeImages removes images, in order, for as long as isDue reports true.
func (m *Monitor) removeImages(ctx context.Context, images []imagetypes.Summary, isDue func() bool) {
	for _, img := range images {
		if ctx.Err() != nil || !isDue() {
			return
		}
		if m.cfg.Now().Sub(m.arrivedAt[img.ID]) < arrivalGrace {
			m.hasSpared = true
			continue
		}

		m.unused = slices.DeleteFunc(m.unused, func(other imagetypes.Summary) bool { return other.ID == img.ID })
		if err := m.removeImage(ctx, img); err != nil {
			// A new container may be using it. Try the next image.
			m.cfg.Log.Warn("failed to remove an unused image", "image", img.ID, "error", err)
			continue
		}
		m.cfg.Log.Info("removed an unused image to free disk space", "image", img.ID, "names", img.RepoTags)
	}
}

// noteArrivals updates arrivedAt.
func (m *Monitor) noteArrivals(images []imagetypes.Summary, inUse map[string]bool) {
	arrivals := map[string]time.Time{}
	for _, img := range images {
		at, isKnown := m.arrivedAt[img.ID]
		switch {
		case inUse[img.ID]:
			at = time.Time{}
		case !isKnown && m.arrivedAt != nil:
			at = m.cfg.Now()
		}
		arrivals[img.ID] = at
	}
	m.arrivedAt = arrivals
}

// isSwarmsCopy reports whether an image is only known as one that was fetched from the swarm. If the node is one of
// its keepers, its blobs stay.
func isSwarmsCopy(img imagetypes.Summary) bool {
	isOwn := func(ref string) bool { return !cluster.IsSwarmImage(ref) }
	return len(img.RepoTags) == 0 && len(img.RepoDigests) > 0 && !slices.ContainsFunc(img.RepoDigests, isOwn)
}

// isInRegistry reports whether an image is known to have been pulled or pushed. Any other may be the only copy.
func (m *Monitor) isInRegistry(ctx context.Context, id string) bool {
	img, err := m.cfg.Engine.InspectImage(ctx, id, nil)
	return err == nil && img.Identity != nil && len(img.Identity.Pull) > 0
}

// removeImage removes all references to an image. Images pinned by services often have only digests, possibly from
// several repositories. It does not force, so an image that has come into use stays.
func (m *Monitor) removeImage(ctx context.Context, img imagetypes.Summary) error {
	refs := slices.Concat(img.RepoTags, img.RepoDigests)
	if len(refs) == 0 {
		refs = []string{img.ID}
	}

	for _, ref := range refs {
		// Not found is expected: removing a repository's last tag also removes its digest.
		if _, err := m.cfg.Engine.RemoveImage(ctx, ref, false); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}

	return nil
}
