package builder

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/moby/buildkit/util/imageutil"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

// baseCache remembers which image a base's name last resolved to, for builds during a registry outage.
//
// BuildKit's cache has the blobs of a base image, but not its tag. The tag is stored as a label on the image's root
// blob, so it is pruned together with the image.
type baseCache struct {
	blobs     content.Store
	leases    leases.Manager
	namespace string
	// scope is the owner of a fenced build, which may use only what a registry has served to that owner.
	scope string
}

func (b *baseCache) labelFor(c *wire.Call) string {
	key := fmt.Appendf(nil, "%q %q %q", b.scope, c.Name, platforms.Format(c.Platform))
	return fmt.Sprintf("shoal/base.%x", sha256.Sum256(key))
}

// findLabeled returns the blob that has the label, or a zero Info.
func (b *baseCache) findLabeled(ctx context.Context, label string) (found content.Info, err error) {
	err = b.blobs.Walk(ctx, func(info content.Info) error {
		found = info
		return nil
	}, fmt.Sprintf("labels.%q", label))
	return found, err
}

// remember records that the base of a call resolves to root.
func (b *baseCache) remember(ctx context.Context, c *wire.Call, root digest.Digest) error {
	ctx = namespaces.WithNamespace(ctx, b.namespace)
	label := b.labelFor(c)
	if info, err := b.blobs.Info(ctx, root); err != nil || info.Labels[label] != "" {
		return err
	}

	previous, err := b.findLabeled(ctx, label)
	if err != nil {
		return err
	}
	if previous.Digest != "" { // the tag has moved
		if _, err := b.blobs.Update(ctx, content.Info{Digest: previous.Digest}, "labels."+label); err != nil {
			return err
		}
	}

	_, err = b.blobs.Update(ctx, content.Info{Digest: root, Labels: map[string]string{label: "true"}}, "labels."+label)
	return err
}

// load returns the remembered base of a call, and adds its blobs to a lease. It fails unless all of them are stored,
// because BuildKit would ask the registry for the rest.
func (b *baseCache) load(ctx context.Context, c *wire.Call, lease string) (wire.Reply, error) {
	ctx = namespaces.WithNamespace(ctx, b.namespace)
	root, err := b.findRoot(ctx, c)
	if err != nil {
		return wire.Reply{}, err
	}

	keep := images.HandlerFunc(func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		blob := leases.Resource{ID: d.Digest.String(), Type: "content"}
		if err := b.leases.AddResource(ctx, leases.Lease{ID: lease}, blob); err != nil {
			return nil, err
		}

		_, err := b.blobs.Info(ctx, d.Digest)
		return nil, err
	})

	platform := platforms.Only(c.Platform)
	children := images.LimitManifests(images.FilterPlatforms(images.ChildrenHandler(b.blobs), platform), platform, 1)
	if err := images.Walk(ctx, images.Handlers(keep, children), root); err != nil {
		return wire.Reply{}, err
	}

	config, err := images.Config(ctx, b.blobs, root, platform)
	if err != nil {
		return wire.Reply{}, err
	}

	data, err := content.ReadBlob(ctx, b.blobs, config)
	return wire.Reply{Manifest: root.Digest, Data: data}, err
}

// findRoot returns the manifest or index that is remembered for the base of a call.
func (b *baseCache) findRoot(ctx context.Context, c *wire.Call) (root ocispec.Descriptor, err error) {
	info, err := b.findLabeled(ctx, b.labelFor(c))
	if err != nil {
		return root, err
	}
	if info.Digest == "" {
		return root, errdefs.ErrNotFound
	}

	root = ocispec.Descriptor{Digest: info.Digest, Size: info.Size}
	data, err := content.ReadBlob(ctx, b.blobs, root)
	if err != nil {
		return root, err
	}

	root.MediaType, err = imageutil.DetectManifestBlobMediaType(data)
	return root, err
}
