package images

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"shoal.dev/shoal/internal/engine/ledger"
)

// maxBaseFetches limits the layers of a base that are fetched at a time.
const maxBaseFetches = 3

// FetchBase stores an image's blobs for a platform under the lease in ctx, and returns the digest of its manifest, and
// its config. It takes those two from the registry even if the host has them, so that a registry cannot lead to an
// image of which it knows only the digest.
func (s *Service) FetchBase(
	ctx context.Context,
	ref string,
	want ocispec.Platform,
	auth *registry.AuthConfig,
) (digest.Digest, []byte, error) {
	name, err := ledger.ParseImageName(ref)
	if err != nil {
		return "", nil, err
	}

	resolver := s.registries.resolver(auth, nil)
	resolved, target, err := resolver.Resolve(ctx, name.String())
	if err != nil {
		return "", nil, pullError(name, &want, err)
	}

	fetcher, err := resolver.Fetcher(ctx, resolved)
	if err != nil {
		return "", nil, pullError(name, &want, err)
	}

	for range maxIndexDepth + 1 {
		var m struct {
			Manifests []ocispec.Descriptor `json:"manifests"`
			Config    ocispec.Descriptor   `json:"config"`
		}
		if err := fetchJSON(ctx, fetcher, target, &m); err != nil {
			return "", nil, pullError(name, &want, err)
		}

		if len(m.Manifests) == 0 && c8dimages.IsManifestType(target.MediaType) {
			var config json.RawMessage
			if err := fetchJSON(ctx, fetcher, m.Config, &config); err != nil {
				return "", nil, pullError(name, &want, err)
			}
			if err := s.storeBase(ctx, fetcher, name.String(), target); err != nil {
				return "", nil, pullError(name, &want, err)
			}
			return target.Digest, config, nil
		}

		var found bool
		target, found = bestManifest(m.Manifests, want)
		if !found {
			break
		}
	}

	return "", nil, fmt.Errorf("no matching manifest for %s in the manifest list entries", platforms.Format(want))
}

// storeBase fetches the blobs of a manifest that the host lacks, and labels all as being from ref's repository.
func (s *Service) storeBase(ctx context.Context, f remotes.Fetcher, ref string, manifest ocispec.Descriptor) error {
	store := s.client.ContentStore()
	label, err := docker.AppendDistributionSourceLabel(store, ref)
	if err != nil {
		return err
	}

	steps := c8dimages.Handlers(remotes.FetchHandler(store, f), label, checkChildren(c8dimages.ChildrenHandler(store)))
	return c8dimages.Dispatch(s.withNamespace(ctx), steps, semaphore.NewWeighted(maxBaseFetches), manifest)
}

// bestManifest returns the entry of an index that fits a platform best. One without a platform comes last.
func bestManifest(entries []ocispec.Descriptor, want ocispec.Platform) (best ocispec.Descriptor, found bool) {
	matcher := platforms.Only(want)
	for _, d := range entries {
		if d.Platform != nil && matcher.Match(*d.Platform) && (!found || matcher.Less(*d.Platform, *best.Platform)) {
			best, found = d, true
		}
	}

	if i := slices.IndexFunc(entries, func(d ocispec.Descriptor) bool { return d.Platform == nil }); !found && i >= 0 {
		return entries[i], true
	}
	return best, found
}
