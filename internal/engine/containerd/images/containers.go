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
	info   *variant
}

// descriptor returns v's descriptor with its platform, which otherwise only an index would supply.
func (v *variant) descriptor() ocispec.Descriptor {
	desc := v.desc
	if desc.Platform == nil && v.platform.OS != "" {
		desc.Platform = new(v.platform)
	}
	return desc
}

func resolvedImage(record c8dimages.Image, info *variant) *Image {
	return &Image{
		ID:           record.Target.Digest.String(),
		Name:         record.Name,
		Manifest:     new(info.descriptor()),
		Platform:     info.platform,
		Config:       info.config,
		UnpackedSize: info.unpackedSize,
		record:       record,
		info:         info,
	}
}

// Find returns the local image with the given name, digest reference, ID or ID prefix. A nil platform prefers the
// host's.
func (s *Service) Find(ctx context.Context, ref string, platform *ocispec.Platform) (*Image, error) {
	record, info, err := s.findVariant(s.withNamespace(ctx), ref, platform)
	if err != nil {
		return nil, err
	}

	return resolvedImage(record, info), nil
}

// Acquire finds an image and protects it from removal until release is called. That covers the time until the
// container that needs the image is in the ledger.
func (s *Service) Acquire(ctx context.Context, ref, platform string) (img *Image, release func(), err error) {
	want, err := ledger.ParsePlatform(platform)
	if err != nil {
		return nil, nil, err
	}

	s.namesMu.Lock()
	defer s.namesMu.Unlock()

	img, err = s.Find(ctx, ref, want)
	if err != nil {
		return nil, nil, err
	}

	id := img.record.Target.Digest
	s.acquired[id]++

	return img, func() {
		s.namesMu.Lock()
		defer s.namesMu.Unlock()

		s.acquired[id]--
		if s.acquired[id] == 0 {
			delete(s.acquired, id)
		}
	}, nil
}

// FindByContainer returns the image from which c was created, for c's platform.
func (s *Service) FindByContainer(ctx context.Context, c *ledger.Container) (*Image, error) {
	ctx = s.withNamespace(ctx)
	img, err := s.findRecord(ctx, c.ImageID)
	if err != nil {
		return nil, err
	}

	all, err := s.variants(ctx, img.Target)
	if err != nil {
		return nil, err
	}

	for _, v := range all {
		if c.Manifest == nil || v.desc.Digest != c.Manifest.Digest {
			continue
		}
		if !v.available {
			return nil, noSuchImage(c.ImageID)
		}

		return resolvedImage(img, v), nil
	}

	info, err := s.platformVariant(ctx, c.ImageID, img.Target, nil)
	if err != nil {
		return nil, err
	}

	return resolvedImage(img, info), nil
}

// PrepareSnapshot creates a writable snapshot on top of img's layers, unless it exists. key starts with the
// container's ID.
func (s *Service) PrepareSnapshot(ctx context.Context, key string, img *Image) error {
	ctx = s.withNamespace(ctx)
	_, err := s.snapshots.Prepare(ctx, key, img.info.chainID)
	if errdefs.IsNotFound(err) { // not unpacked: an interrupted pull, a foreign platform, or already collected
		err = s.unpack(ctx, img.record, img.info)
		if err == nil {
			_, err = s.snapshots.Prepare(ctx, key, img.info.chainID)
		}

		if errdefs.IsNotFound(err) {
			return noSuchImage(displayName(img.record, img.ID))
		}
	}

	if err != nil && !errdefs.IsAlreadyExists(err) {
		return fmt.Errorf("root file system of container %s: %w", key[:12], err)
	}

	return nil
}

// unpack creates the snapshots of a variant's layers.
func (s *Service) unpack(ctx context.Context, img c8dimages.Image, info *variant) error {
	defer s.cache.invalidate(img.Target.Digest)
	img.Target = info.desc
	return client.NewImageWithPlatform(s.client, img, platforms.All).Unpack(ctx, Snapshotter)
}
