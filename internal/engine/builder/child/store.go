package child

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/buildkit/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

// resultLease is how long the result of a capped build is kept.
const resultLease = time.Hour

// imageStore exposes the engine's images to BuildKit. Naming goes through the engine, so that an image that loses its
// name is kept as a dangling image.
type imageStore struct {
	images    images.Store
	leases    leases.Manager
	namespace string
	setName   func(ctx context.Context, name string, target ocispec.Descriptor) error
}

func (s *imageStore) withNamespace(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, s.namespace)
}

// Get implements images.Store.
func (s *imageStore) Get(ctx context.Context, name string) (images.Image, error) {
	return s.images.Get(s.withNamespace(ctx), name)
}

// List implements images.Store.
func (s *imageStore) List(ctx context.Context, filters ...string) ([]images.Image, error) {
	return s.images.List(s.withNamespace(ctx), filters...)
}

// Create implements images.Store.
func (s *imageStore) Create(ctx context.Context, img images.Image) (images.Image, error) {
	if strings.HasPrefix(img.Name, wire.LeasedPrefix+"@") {
		return img, s.lease(ctx, img.Target)
	}
	return img, s.setName(ctx, img.Name, img.Target)
}

// lease keeps an image's content for resultLease.
func (s *imageStore) lease(ctx context.Context, target ocispec.Descriptor) error {
	id := leases.WithID(wire.LeasedPrefix + "-" + identity.NewID())
	l, err := s.leases.Create(ctx, id, leases.WithExpiration(resultLease))
	if err != nil {
		return err
	}

	return s.leases.AddResource(ctx, l, leases.Resource{ID: target.Digest.String(), Type: "content"})
}

// Update implements images.Store.
func (s *imageStore) Update(ctx context.Context, img images.Image, _ ...string) (images.Image, error) {
	return s.Create(ctx, img)
}

// Delete implements images.Store.
func (s *imageStore) Delete(ctx context.Context, name string, opts ...images.DeleteOpt) error {
	return s.images.Delete(s.withNamespace(ctx), name, opts...)
}

// namespacedDiffer creates and applies layers in a fixed containerd namespace.
type namespacedDiffer struct {
	client.DiffService
	namespace string
}

// Apply implements diff.Applier. BuildKit would name the snapshot by the image's word for the layer's content, and
// containers of other images would then start from it.
func (d *namespacedDiffer) Apply(
	ctx context.Context,
	layer ocispec.Descriptor,
	to []mount.Mount,
	opts ...diff.ApplyOpt,
) (ocispec.Descriptor, error) {
	applied, err := d.DiffService.Apply(namespaces.WithNamespace(ctx, d.namespace), layer, to, opts...)
	if want := layer.Annotations[labels.LabelUncompressed]; err == nil && want != "" && want != applied.Digest.String() {
		return applied, fmt.Errorf("layer %s unpacks to %s, but its image says %s", layer.Digest, applied.Digest, want)
	}
	return applied, err
}

// Compare implements diff.Comparer.
func (d *namespacedDiffer) Compare(
	ctx context.Context,
	lower, upper []mount.Mount,
	opts ...diff.Opt,
) (ocispec.Descriptor, error) {
	return d.DiffService.Compare(namespaces.WithNamespace(ctx, d.namespace), lower, upper, opts...)
}
