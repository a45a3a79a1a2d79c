package swarm

import (
	"context"
	"errors"
	"slices"
	"time"

	"shoal.dev/shoal/internal/engine"
	enginefake "shoal.dev/shoal/internal/engine/fake"
)

// imageFetchTime is how long an image takes from one host to another.
const imageFetchTime = 2 * time.Second

// imageDisk holds a host's images that are in no registry. Unlike the host's engine, it outlasts a power loss.
type imageDisk struct {
	*enginefake.Engine
	host *host
}

// KeepImage stands in for the transfer between nodes: it succeeds if a daemon that keeps the image runs throughout.
func (d imageDisk) KeepImage(ctx context.Context, img engine.ImageContent, fetch engine.FetchFunc) error {
	if fetch == nil {
		return d.Engine.KeepImage(ctx, img, nil)
	}

	return d.Engine.KeepImage(ctx, img, func(ctx context.Context, img engine.ImageContent) error {
		_ = fetch(ctx, img) // it has no way to other hosts, but tells the agent that blobs are missing

		sources := d.host.world.hostsKeeping(img.Root.Digest.String())
		sources = slices.DeleteFunc(sources, func(h *host) bool { return h.daemon() == nil })
		select {
		case <-time.After(imageFetchTime):
		case <-ctx.Done():
			return ctx.Err()
		}

		if !slices.ContainsFunc(sources, func(h *host) bool { return h.daemon() != nil }) {
			return errors.New("no host can give the image")
		}
		return nil
	})
}

// hostsKeeping returns the hosts, running or not, on whose disks an image is kept.
func (w *world) hostsKeeping(id string) (hosts []*host) {
	for _, h := range w.hosts {
		if ids, _ := h.images.KeptImageIDs(context.Background()); slices.Contains(ids, id) { // a fake never fails
			hosts = append(hosts, h)
		}
	}
	return hosts
}
