package swarm

import (
	"bytes"
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"sync"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	enginefake "shoal.dev/shoal/internal/engine/fake"
)

// imageFetchTime is how long an image takes from one host to another.
const imageFetchTime = 2 * time.Second

// imageDisk holds a host's images that are in no registry. Unlike the host's engine, it outlasts a power loss.
type imageDisk struct {
	*enginefake.Engine
	host  *host
	built *sync.Map // has the IDs of the images that the host has built
}

// addBuiltImage stores the result of a build, and returns its ID.
func (d imageDisk) addBuiltImage(ctx context.Context, content io.Reader, owner string) (string, error) {
	id, err := d.ImportFiles(ctx, content, owner, "")
	d.built.Store(id, true)
	return id, err
}

// DescribeImage gives a built image the platform that imported files lack.
func (d imageDisk) DescribeImage(ctx context.Context, ref string) (*engine.StoredImage, error) {
	stored, err := d.Engine.DescribeImage(ctx, ref)
	if err != nil {
		return nil, err
	}

	if _, isBuilt := d.built.Load(stored.Root.Digest.String()); isBuilt {
		stored.Manifests[0].Platform = &ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}
	}
	return stored, nil
}

// importFiles gives an engine an uploaded folder. It also puts the image where the hosts keep those of the swarm, which
// is apart from their engines.
func (w *world) importFiles(ctx context.Context, e engine.ImageArchives, archive []byte, owner string) (string, error) {
	for _, h := range w.hosts {
		if _, err := h.images.ImportFiles(ctx, bytes.NewReader(archive), owner, ""); err != nil {
			return "", err
		}
	}
	return e.ImportFiles(ctx, bytes.NewReader(archive), owner, "")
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
