package images

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/client"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/container"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/ledger"
)

// Image is a local image, resolved to one platform. Callers must not modify it.
type Image struct {
	ID           string
	Name         string // of the containerd record by which it was found
	Manifest     *ocispec.Descriptor
	Platform     ocispec.Platform
	Config       *container.Config // defaults that containers inherit
	UnpackedSize int64             // bytes

	record c8dimages.Image
	info   *imageInfo
}

func resolvedImage(record c8dimages.Image, info *imageInfo) *Image {
	return &Image{
		ID:           record.Target.Digest.String(),
		Name:         record.Name,
		Manifest:     &info.desc,
		Platform:     info.platform,
		Config:       info.config,
		UnpackedSize: info.unpacked,
		record:       record,
		info:         info,
	}
}

// Find returns the local image with the given name, digest reference, ID or ID prefix. A nil platform prefers the
// host's.
func (e *Service) Find(ctx context.Context, ref string, platform *ocispec.Platform) (*Image, error) {
	record, info, err := e.findImageFor(e.scope(ctx), ref, platform)
	if err != nil {
		return nil, err
	}

	return resolvedImage(record, info), nil
}

// Acquire finds an image and protects it from removal until release is called. That covers the time until the
// container that needs the image is in the ledger.
func (e *Service) Acquire(ctx context.Context, ref, platform string) (img *Image, release func(), err error) {
	want, err := ledger.ParsePlatform(platform)
	if err != nil {
		return nil, nil, err
	}

	e.namesMu.Lock()
	defer e.namesMu.Unlock()

	img, err = e.Find(ctx, ref, want)
	if err != nil {
		return nil, nil, err
	}

	id := img.record.Target.Digest
	e.acquired[id]++

	return img, func() {
		e.namesMu.Lock()
		defer e.namesMu.Unlock()

		e.acquired[id]--
		if e.acquired[id] == 0 {
			delete(e.acquired, id)
		}
	}, nil
}

// FindByContainer finds the image that a container was made of.
func (e *Service) FindByContainer(ctx context.Context, c *ledger.Container) (*Image, error) {
	ctx = e.scope(ctx)
	img, err := e.lookUp(ctx, c.ImageID)
	if err != nil {
		return nil, err
	}

	all, err := e.variants(ctx, img.Target)
	if err != nil {
		return nil, err
	}

	for _, i := range all {
		if c.Manifest != nil && i.here && i.desc.Digest == c.Manifest.Digest {
			return resolvedImage(img, i), nil
		}
	}

	info, err := e.infoFor(ctx, c.ImageID, img.Target, nil)
	if err != nil {
		return nil, err
	}

	return resolvedImage(img, info), nil
}

// PrepareSnapshot makes the root file system of container id, writable, on top of the image's layers.
func (e *Service) PrepareSnapshot(ctx context.Context, key string, img *Image) error {
	ctx = e.scope(ctx)
	_, err := e.snapshots.Prepare(ctx, key, img.info.chain)
	if errdefs.IsNotFound(err) { // a pull was cut short, another platform's image, or the collector was there first
		if err = e.unpack(ctx, img.record, img.info); err == nil {
			_, err = e.snapshots.Prepare(ctx, key, img.info.chain)
		}

		if errdefs.IsNotFound(err) {
			return noSuchImage(shownName(img.record, img.ID))
		}
	}

	if err != nil && !errdefs.IsAlreadyExists(err) {
		return fmt.Errorf("root file system of container %s: %w", key[:12], err)
	}

	return nil
}

// unpack makes the snapshots of an image's layers.
func (e *Service) unpack(ctx context.Context, img c8dimages.Image, info *imageInfo) error {
	defer e.known.forget(img.Target.Digest)
	img.Target = info.desc
	return client.NewImageWithPlatform(e.client, img, platforms.All).Unpack(ctx, Snapshotter)
}
