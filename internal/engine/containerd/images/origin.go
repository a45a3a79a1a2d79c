package images

import (
	"context"
	"fmt"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// origin is what a pull fetches, and from where.
type origin struct {
	target   ocispec.Descriptor
	registry remotes.Resolver // nil for an image below [engine.SwarmHost]
	peers    *peerFetch       // nil if only the registry is asked
}

// end must be called once the pull is over.
func (o *origin) end(ok bool) {
	if o.peers != nil {
		o.peers.transfer.End(ok)
	}
}

// findOrigin resolves a name: in the swarm if it is below [engine.SwarmHost], at another node if it is pinned and the
// service has proved its access before, and otherwise at the registry.
func (s *Service) findOrigin(ctx context.Context, name reference.Named, o *engine.PullOptions) (*origin, error) {
	if isSwarmImage(name) {
		return s.findSwarmOrigin(ctx, name, o.Platform)
	}

	from := &origin{registry: s.registries.resolver(o.Auth, nil)}
	peers := s.currentPeers()
	if peers == nil || o.Service == "" {
		return from, from.resolveAtRegistry(ctx, name, o.Platform)
	}

	if _, pinned := name.(reference.Digested); pinned {
		if img, err := peers.Find(ctx, name.String(), o.Service); err == nil {
			from.peers = s.beginPeerFetch(ctx, peers, engine.Fetch{Image: img, Service: o.Service})
			err := from.resolveDigest(ctx, name, o.Platform)
			if err != nil {
				from.end(false)
			}
			return from, err
		}
	}

	if err := from.resolveAtRegistry(ctx, name, o.Platform); err != nil {
		return nil, err
	}

	peers.Resolved(name.String(), o.Service, from.target.Digest)
	img := engine.ImageContent{Ref: name.Name() + "@" + from.target.Digest.String(), Root: from.target}
	from.peers = s.beginPeerFetch(ctx, peers, engine.Fetch{Image: img, Service: o.Service, Proved: true})
	return from, nil
}

func (s *Service) findSwarmOrigin(ctx context.Context, name reference.Named, want *ocispec.Platform) (*origin, error) {
	img, peers, err := s.findInSwarm(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := checkPlatform(name, img, want); err != nil {
		return nil, err
	}

	return &origin{target: img.Root, peers: s.beginPeerFetch(ctx, peers, engine.Fetch{Image: img})}, nil
}

func (s *Service) beginPeerFetch(ctx context.Context, peers engine.Peers, f engine.Fetch) *peerFetch {
	return &peerFetch{
		store:     s.client.ContentStore(),
		transfer:  peers.Begin(ctx, f),
		root:      f.Image.Root.Digest,
		rootText:  f.Image.Index,
		isOnlyWay: len(f.Image.Manifests) > 0,
	}
}

// resolveAtRegistry sets the target.
func (o *origin) resolveAtRegistry(ctx context.Context, name reference.Named, want *ocispec.Platform) error {
	_, target, err := o.registry.Resolve(ctx, name.String())
	if err == nil && !c8dimages.IsManifestType(target.MediaType) && !c8dimages.IsIndexType(target.MediaType) {
		err = fmt.Errorf("the registry sent %s instead of a manifest", target.MediaType)
	}
	if err != nil {
		return pullError(name, want, err)
	}

	o.target = target
	return nil
}

// resolveDigest sets the target of a pinned name. It asks other nodes, then the registry, then the last resort.
func (o *origin) resolveDigest(ctx context.Context, name reference.Named, want *ocispec.Platform) (err error) {
	o.target, err = o.peers.readRoot(ctx, false)
	if err == nil {
		return nil
	}

	registryErr := o.resolveAtRegistry(ctx, name, want)
	if registryErr == nil {
		return nil
	}

	o.peers.registryFailed.Store(true)
	o.target, err = o.peers.readRoot(ctx, true)
	if err != nil {
		return registryErr
	}

	return nil
}

// wrap puts the other nodes in front of containerd's handler.
func (o *origin) wrap(h c8dimages.Handler) c8dimages.Handler {
	if o.peers == nil {
		return h
	}
	return o.peers.wrap(h)
}
