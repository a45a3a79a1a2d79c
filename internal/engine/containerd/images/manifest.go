package images

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/containerd/containerd/v2/core/content"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/identity"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/ledger"
)

// variant is one manifest of an image, usually one platform: its immutable content and how much of it is stored
// locally.
type variant struct {
	desc      ocispec.Descriptor
	platform  ocispec.Platform
	attests   digest.Digest        // for an attestation, the manifest it describes; otherwise empty
	available bool                 // all blobs are in the content store
	size      int64                // total bytes of blobs
	blobs     []ocispec.Descriptor // only the locally stored ones
	// The remaining fields are set only for an available variant that is not an attestation.
	config       *container.Config // defaults that containers inherit
	image        dockerspec.DockerOCIImage
	chainID      string  // name of the snapshot that containers start from
	layers       []layer // lowest first
	unpackedSize int64   // bytes of the layers that are unpacked
	unpacked     bool    // all layers are unpacked
}

// layer is one layer of an image.
type layer struct {
	ocispec.Descriptor
	chainID string // names the snapshot of this layer and all below it
	size    int64  // unpacked bytes; 0 if not unpacked
}

// variantCache caches the variants of images by image ID. The zero value is ready to use.
type variantCache struct {
	mu         sync.Mutex
	byID       map[digest.Digest][]*variant
	generation int // counts invalidations, so that put can discard data read before one
}

// invalidate drops an image from the cache. Call it whenever the image's content is added or removed.
func (c *variantCache) invalidate(d digest.Digest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.byID, d)
	c.generation++
}

func (c *variantCache) invalidateAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.byID)
	c.generation++
}

func (c *variantCache) get(d digest.Digest) ([]*variant, int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byID[d], c.generation
}

func (c *variantCache) put(d digest.Digest, all []*variant, generation int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.generation != generation {
		return
	}

	if c.byID == nil {
		c.byID = map[digest.Digest][]*variant{}
	}

	c.byID[d] = all
}

// These limits protect the daemon from malicious images.
const (
	// maxManifestSize limits a manifest, index or config, in bytes. Registries accept 4 MiB.
	maxManifestSize = 8 << 20
	// maxIndexDepth limits the nesting of indexes. The OCI spec allows nesting, but deep nesting has no use.
	maxIndexDepth = 3
)

// checkDigest refuses a descriptor whose digest is invalid, since the methods of such a digest panic.
func checkDigest(d ocispec.Descriptor) error {
	if err := d.Digest.Validate(); err != nil {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "the image contains the digest %q: %s", d.Digest, err)
	}
	return nil
}

// checkChildren wraps h to refuse a manifest or index that contains an invalid digest.
func checkChildren(h c8dimages.Handler) c8dimages.HandlerFunc {
	return func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		children, err := h.Handle(ctx, d)
		for _, child := range children {
			if err := checkDigest(child); err != nil {
				return nil, err
			}
		}

		return children, err
	}
}

// readJSON decodes a small blob from the content store into v.
func (s *Service) readJSON(ctx context.Context, d ocispec.Descriptor, v any) error {
	if d.Size > maxManifestSize {
		return ledger.Errorf(errdefs.ErrInvalidArgument,
			"%s has %d bytes, more than the %d that a manifest or configuration may have",
			d.Digest, d.Size, maxManifestSize)
	}

	b, err := content.ReadBlob(ctx, s.client.ContentStore(), d)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// variants returns all variants of an image in index order, including unavailable ones.
func (s *Service) variants(ctx context.Context, target ocispec.Descriptor) ([]*variant, error) {
	all, generation := s.cache.get(target.Digest)
	if all != nil {
		return all, nil
	}

	all, err := s.readVariants(ctx, target, 0)
	if err != nil {
		return nil, err
	}

	if best := selectVariant(all, nil); best != nil && best.unpacked {
		s.cache.put(target.Digest, all, generation)
	}

	return all, nil
}

func (s *Service) readVariants(ctx context.Context, d ocispec.Descriptor, depth int) ([]*variant, error) {
	if !c8dimages.IsIndexType(d.MediaType) {
		v, err := s.readManifest(ctx, d)
		return []*variant{v}, err
	}

	var index ocispec.Index
	if err := s.readJSON(ctx, d, &index); err != nil {
		if errdefs.IsNotFound(err) && depth > 0 {
			return nil, nil
		}

		return nil, fmt.Errorf("index %s: %w", d.Digest, err)
	}

	if depth == maxIndexDepth {
		return nil, nil
	}

	var all []*variant
	for _, m := range index.Manifests {
		more, err := s.readVariants(ctx, m, depth+1)
		if err != nil {
			return nil, err
		}

		all = append(all, more...)
	}

	return all, nil
}

// attestationAnnotation marks BuildKit's attestation manifests, which are not runnable images.
const attestationAnnotation = "vnd.docker.reference.digest"

func (s *Service) readManifest(ctx context.Context, d ocispec.Descriptor) (*variant, error) {
	v := &variant{desc: d, attests: digest.Digest(d.Annotations[attestationAnnotation])}
	if d.Platform != nil {
		v.platform = platforms.Normalize(*d.Platform)
	}

	var m ocispec.Manifest
	if err := s.readJSON(ctx, d, &m); errdefs.IsNotFound(err) {
		return v, nil
	} else if err != nil {
		return nil, fmt.Errorf("manifest %s: %w", d.Digest, err)
	}

	v.size = d.Size
	v.available = true
	v.blobs = []ocispec.Descriptor{d}
	for _, b := range append([]ocispec.Descriptor{m.Config}, m.Layers...) {
		if _, err := s.client.ContentStore().Info(ctx, b.Digest); errdefs.IsNotFound(err) {
			v.available = false
		} else if err != nil {
			return nil, err
		} else {
			v.size += b.Size
			v.blobs = append(v.blobs, b)
		}
	}

	if !v.available || v.attests != "" {
		return v, nil
	}
	if err := s.readJSON(ctx, m.Config, &v.image); err != nil {
		return nil, fmt.Errorf("configuration of image %s: %w", d.Digest, err)
	}

	if d.Platform == nil {
		v.platform = platforms.Normalize(v.image.Platform)
	}

	v.config = containerDefaults(&v.image)
	ids := v.image.RootFS.DiffIDs
	v.chainID = identity.ChainID(ids).String()
	v.unpacked = true
	for n := range ids {
		l := layer{chainID: identity.ChainID(ids[:n+1]).String()}
		if n < len(m.Layers) {
			l.Descriptor = m.Layers[n]
		}

		if u, err := s.snapshots.Usage(ctx, l.chainID); err == nil {
			l.size = u.Size
		} else {
			v.unpacked = false
		}

		v.unpackedSize += l.size
		v.layers = append(v.layers, l)
	}

	return v, nil
}

// selectVariant returns the best available variant for a platform, or nil. A nil want prefers the host's platform and
// falls back to the first available variant.
func selectVariant(all []*variant, want *ocispec.Platform) *variant {
	match := platforms.Default()
	if want != nil {
		match = platforms.OnlyStrict(*want)
	}

	var best, first *variant
	for _, v := range all {
		if !v.available || v.attests != "" {
			continue
		}

		if first == nil {
			first = v
		}

		if match.Match(v.platform) && (best == nil || match.Less(v.platform, best.platform)) {
			best = v
		}
	}

	if best == nil && want == nil {
		return first
	}

	return best
}

// defaultVariant returns the variant for the host's platform, or else the first available one.
func (s *Service) defaultVariant(ctx context.Context, target ocispec.Descriptor) (*variant, error) {
	return s.platformVariant(ctx, target.Digest.String(), target, nil)
}

// platformVariant returns the variant that selectVariant picks, or NotFound. ref is used in the error.
func (s *Service) platformVariant(
	ctx context.Context,
	ref string,
	target ocispec.Descriptor,
	want *ocispec.Platform,
) (*variant, error) {
	all, err := s.variants(ctx, target)
	if err != nil {
		return nil, err
	}
	if v := selectVariant(all, want); v != nil {
		return v, nil
	}

	what := "any platform"
	if want != nil {
		what = "the specified platform (" + platforms.FormatAll(*want) + ")"
	}

	return nil, ledger.Errorf(errdefs.ErrNotFound,
		"image with reference %s was found but does not provide %s", ref, what)
}

// containerDefaults returns the settings that containers inherit from img.
func containerDefaults(img *dockerspec.DockerOCIImage) *container.Config {
	c := img.Config
	out := &container.Config{
		User:         c.User,
		Env:          c.Env,
		Cmd:          c.Cmd,
		Entrypoint:   c.Entrypoint,
		WorkingDir:   c.WorkingDir,
		Labels:       c.Labels,
		StopSignal:   c.StopSignal,
		Healthcheck:  c.Healthcheck,
		ExposedPorts: network.PortSet{},
		Volumes:      c.Volumes,
	}
	for p := range c.ExposedPorts {
		if port, err := network.ParsePort(p); err == nil {
			out.ExposedPorts[port] = struct{}{}
		}
	}

	return out
}
