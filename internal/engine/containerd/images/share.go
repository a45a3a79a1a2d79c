package images

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

var _ engine.Sharing = (*Service)(nil)

// errNoRegistry stands in for every request to a registry named [engine.SwarmHost].
var errNoRegistry = ledger.Errorf(errdefs.ErrInvalidArgument,
	"%s is no registry, its images are on the swarm's nodes: 'shoal pull' gets one by its name",
	engine.SwarmHost)

// noRegistryTransport fails every request with errNoRegistry.
type noRegistryTransport struct{}

func (noRegistryTransport) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errNoRegistry
}

// isSwarmHost reports whether HOST[:PORT] is [engine.SwarmHost] in any spelling.
func isSwarmHost(host string) bool {
	name, _, _ := strings.Cut(host, ":")
	return strings.EqualFold(strings.TrimSuffix(name, "."), engine.SwarmHost)
}

func isSwarmImage(name reference.Named) bool { return reference.Domain(name) == engine.SwarmHost }

// SetPeers implements engine.Sharing.
func (s *Service) SetPeers(p engine.Peers) { s.peers.Store(&p) }

// currentPeers returns nil outside a swarm.
func (s *Service) currentPeers() engine.Peers {
	if p := s.peers.Load(); p != nil {
		return *p
	}
	return nil
}

// findInSwarm returns the image that a name below [engine.SwarmHost] means, and who has it.
func (s *Service) findInSwarm(ctx context.Context, name reference.Named) (engine.ImageContent, engine.Peers, error) {
	peers := s.currentPeers()
	if peers == nil {
		return engine.ImageContent{}, nil, notInSwarm(name.String())
	}

	img, err := peers.Find(ctx, name.String(), "")
	return img, peers, err
}

func notInSwarm(ref string) error {
	return ledger.Errorf(errdefs.ErrNotFound,
		"No such image: %s: images of %s exist only in a swarm, and this node is in none", ref, engine.SwarmHost)
}

// swarmDistribution answers [Service.Distribution] for a name below [engine.SwarmHost]. The host's own tag comes
// first: it may be a build that the swarm has yet to hear of.
func (s *Service) swarmDistribution(ctx context.Context, name reference.Named) (*registry.DistributionInspect, error) {
	if _, pinned := name.(reference.Digested); !pinned {
		if own, err := s.DescribeImage(ctx, name.String()); err == nil {
			return distributionOf(own.ImageContent), nil
		}
	}

	img, _, err := s.findInSwarm(ctx, name)
	if err != nil {
		return nil, err
	}
	return distributionOf(img), nil
}

func distributionOf(img engine.ImageContent) *registry.DistributionInspect {
	out := &registry.DistributionInspect{Descriptor: img.Root}
	for _, part := range img.Manifests {
		if part.Platform != nil {
			out.Platforms = append(out.Platforms, *part.Platform)
		}
	}

	return out
}

// checkPlatform returns an error that names both sides unless a part of the image runs on the platform.
func checkPlatform(name reference.Named, img engine.ImageContent, want *ocispec.Platform) error {
	wanted := platforms.DefaultSpec()
	if want != nil {
		wanted = *want
	}

	var has []string
	for _, part := range img.Manifests {
		if part.Platform == nil {
			return nil
		}

		p := platforms.Normalize(*part.Platform)
		if p.Architecture == wanted.Architecture && p.OS == wanted.OS || platforms.Only(wanted).Match(p) {
			return nil // a record knows no variants
		}

		has = append(has, platforms.Format(*part.Platform))
	}

	return ledger.Errorf(errdefs.ErrNotFound, "image %s is for %s, not for %s/%s: build it for that platform too",
		reference.Path(name), strings.Join(has, " and "), wanted.OS, wanted.Architecture)
}

// FetchBlobs implements engine.Sharing.
func (s *Service) FetchBlobs(ctx context.Context, img engine.ImageContent) error {
	ctx = s.withNamespace(ctx)
	peers := s.currentPeers()
	if peers == nil {
		return notInSwarm(img.Ref)
	}
	defer s.cache.invalidate(img.Root.Digest)

	store := s.client.ContentStore()
	from := s.beginPeerFetch(ctx, peers, engine.Fetch{Image: img, Whole: true})
	children := c8dimages.SetChildrenLabels(store, c8dimages.ChildrenHandler(store))

	_, err := from.wrap(children).Handle(ctx, img.Root)
	if err == nil {
		err = c8dimages.Dispatch(ctx, from.wrap(children), nil, img.Manifests...)
	}

	from.transfer.End(err == nil)
	return err
}

// HasImage implements engine.Sharing.
func (s *Service) HasImage(ctx context.Context, img engine.ImageContent) bool {
	ctx = s.withNamespace(ctx)
	if len(img.Manifests) == 0 {
		_, err := s.findRecord(ctx, img.Ref)
		return err == nil
	}

	return slices.ContainsFunc(img.Manifests, func(part ocispec.Descriptor) bool {
		_, err := s.client.ContentStore().Info(ctx, part.Digest)
		return err == nil
	})
}

// OpenBlob implements engine.Sharing.
func (s *Service) OpenBlob(
	ctx context.Context,
	img engine.ImageContent,
	blob digest.Digest,
) (io.ReadSeekCloser, error) {
	ctx = s.withNamespace(ctx)
	tops := img.Manifests
	if len(tops) == 0 {
		tops = []ocispec.Descriptor{img.Root}
	}

	if blob != img.Root.Digest && !s.leadsTo(ctx, tops, blob, 0) {
		return nil, ledger.Errorf(errdefs.ErrNotFound, "this node knows no blob %s of %s", blob, img.Ref)
	}

	r, err := s.client.ContentStore().ReaderAt(ctx, ocispec.Descriptor{Digest: blob})
	if err != nil {
		return nil, err
	}

	return struct {
		io.ReadSeeker
		io.Closer
	}{io.NewSectionReader(r, 0, r.Size()), r}, nil
}

// leadsTo reports whether blob is one of the manifests and indexes, or below one that is stored.
func (s *Service) leadsTo(ctx context.Context, manifests []ocispec.Descriptor, blob digest.Digest, depth int) bool {
	isBlob := func(d ocispec.Descriptor) bool { return d.Digest == blob }
	if slices.ContainsFunc(manifests, isBlob) {
		return true
	}
	if depth > maxIndexDepth {
		return false
	}

	return slices.ContainsFunc(manifests, func(d ocispec.Descriptor) bool {
		var m struct {
			Manifests, Layers []ocispec.Descriptor
			Config            ocispec.Descriptor
		}
		text, err := readStoredManifest(ctx, s.client.ContentStore(), d.Digest)
		if err != nil || json.Unmarshal(text, &m) != nil {
			return false
		}

		return isBlob(m.Config) || slices.ContainsFunc(m.Layers, isBlob) || s.leadsTo(ctx, m.Manifests, blob, depth+1)
	})
}
