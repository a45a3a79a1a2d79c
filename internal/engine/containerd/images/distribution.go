package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// A deploy asks several questions about each image, and Docker Hub counts each download of a manifest as a pull. So
// the latest manifests and configs stay in memory, within these limits.
const (
	maxCachedBlobs    = 64
	maxCachedBlobSize = 32 << 10
)

// remoteBlob names a cached blob. It includes the repository, since the registry grants access to each separately.
type remoteBlob struct {
	repository string
	digest     digest.Digest
}

// Distribution implements engine.Registries.
func (s *Service) Distribution(
	ctx context.Context,
	ref string,
	auth *registry.AuthConfig,
) (*registry.DistributionInspect, error) {
	name, err := ledger.ParseImageName(ref)
	if err != nil {
		return nil, err
	}
	if isSwarmImage(name) {
		return s.swarmDistribution(ctx, name)
	}

	root, manifests, err := s.fetchManifests(ctx, name, auth)
	if err != nil {
		return nil, pullError(name, nil, err)
	}

	out := &registry.DistributionInspect{Descriptor: root}
	for _, d := range manifests {
		if d.Platform != nil {
			out.Platforms = append(out.Platforms, *d.Platform)
		}
	}
	return out, nil
}

// Manifests implements engine.Registries.
func (s *Service) Manifests(ctx context.Context, ref string, auth *registry.AuthConfig) ([]ocispec.Descriptor, error) {
	name, err := ledger.ParseImageName(ref)
	if err != nil {
		return nil, err
	}

	_, manifests, err := s.fetchManifests(withoutRetries(ctx), name, auth)
	if limit, ok := errors.AsType[*engine.RateLimitError](err); ok {
		return nil, limit
	}
	if err != nil {
		return nil, pullError(name, nil, err)
	}

	return manifests, nil
}

// fetchManifests returns what the name stands for in its registry, and the manifests of which that consists.
func (s *Service) fetchManifests(
	ctx context.Context,
	name reference.Named,
	auth *registry.AuthConfig,
) (root ocispec.Descriptor, manifests []ocispec.Descriptor, err error) {
	target, read, err := s.openRemote(ctx, name, auth)
	if err != nil {
		return root, nil, err
	}

	var m struct {
		Manifests []ocispec.Descriptor `json:"manifests"`
		Config    ocispec.Descriptor   `json:"config"`
	}
	if err := read(target, &m); err != nil {
		return root, nil, err
	}

	root = ocispec.Descriptor{MediaType: target.MediaType, Digest: target.Digest, Size: target.Size}
	if c8dimages.IsIndexType(target.MediaType) {
		return root, m.Manifests, nil
	}

	only := root
	only.Platform = &ocispec.Platform{}
	return root, []ocispec.Descriptor{only}, read(m.Config, only.Platform)
}

// openRemote returns what the name stands for in its registry, and a function that decodes one of its blobs.
func (s *Service) openRemote(
	ctx context.Context,
	name reference.Named,
	auth *registry.AuthConfig,
) (ocispec.Descriptor, func(ocispec.Descriptor, any) error, error) {
	resolver := s.registries.resolver(auth, nil)
	resolved, target, err := resolver.Resolve(ctx, name.String())
	if err != nil {
		return target, nil, err
	}

	fetcher, err := resolver.Fetcher(ctx, resolved)
	if err != nil {
		return target, nil, err
	}

	return target, func(d ocispec.Descriptor, v any) error {
		// Prefer the local copy: registries are slow, and some limit the number of fetches.
		if s.readJSON(s.withNamespace(ctx), d, v) == nil {
			return nil
		}

		key := remoteBlob{repository: name.Name(), digest: d.Digest}
		text, isCached := s.lookups.Get(key)
		if !isCached {
			if err := fetchJSON(ctx, fetcher, d, &text); err != nil {
				return err
			}
			if len(text) <= maxCachedBlobSize {
				s.lookups.Add(key, text)
			}
		}

		return json.Unmarshal(text, v)
	}, nil
}

// DeclaredVolumes implements engine.Registries. Of an index it reads this host's platform, or else the first.
func (s *Service) DeclaredVolumes(ctx context.Context, ref string, auth *registry.AuthConfig) ([]string, error) {
	name, err := ledger.ParseImageName(ref)
	if err != nil {
		return nil, err
	}

	next, read, err := s.openRemote(ctx, name, auth)
	if err != nil {
		return nil, pullError(name, nil, err)
	}

	for range maxIndexDepth + 1 {
		var m struct {
			Manifests []ocispec.Descriptor `json:"manifests"`
			Config    ocispec.Descriptor   `json:"config"`
		}
		if err := read(next, &m); err != nil {
			return nil, pullError(name, nil, err)
		}

		if len(m.Manifests) == 0 {
			var image ocispec.Image
			err := read(m.Config, &image)
			return slices.Sorted(maps.Keys(image.Config.Volumes)), err
		}

		next = m.Manifests[max(0, slices.IndexFunc(m.Manifests, func(d ocispec.Descriptor) bool {
			return d.Platform != nil && platforms.DefaultStrict().Match(*d.Platform)
		}))]
	}

	return nil, fmt.Errorf("image %s has more than %d indexes within each other", ref, maxIndexDepth)
}

// Resolve implements engine.Registries.
func (s *Service) Resolve(ctx context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error) {
	name, err := ledger.ParseImageName(ref)
	if err != nil {
		return "", err
	}

	_, target, err := s.registries.resolver(auth, nil).Resolve(withoutRetries(ctx), name.String())
	if limit, ok := errors.AsType[*engine.RateLimitError](err); ok {
		return "", limit
	}
	if err != nil {
		return "", pullError(name, nil, err)
	}

	return target.Digest, nil
}

// fetchJSON downloads a small blob, verifies its digest and decodes it into v. It does not trust d, which a registry
// has written.
func fetchJSON(ctx context.Context, f remotes.Fetcher, d ocispec.Descriptor, v any) error {
	if err := checkDigest(d); err != nil {
		return err
	}

	d.URLs = nil // they could name any server
	r, err := f.Fetch(ctx, d)
	if err != nil {
		return err
	}
	defer r.Close()

	b, err := io.ReadAll(io.LimitReader(r, maxManifestSize))
	if err != nil {
		return err
	}
	if got := d.Digest.Algorithm().FromBytes(b); got != d.Digest {
		return fmt.Errorf("the registry sent %s instead of %s", got, d.Digest)
	}

	return json.Unmarshal(b, v)
}
