package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/registryauth"
)

// pinImage appends the digest from the registry to the spec's image. serviceID and encodedAuth are as in
// [loginsForSpec].
func (c *Control) pinImage(
	ctx context.Context,
	snap *store.Snapshot,
	serviceID string,
	spec *swarm.ServiceSpec,
	encodedAuth string,
) error {
	image := spec.TaskTemplate.ContainerSpec.Image
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return fmt.Errorf("image %s could not be parsed: %w", image, err)
	}
	if _, ok := named.(reference.Digested); ok {
		return nil
	}

	tagged := reference.TagNameOnly(named)
	di, err := c.DescribeWithLogins(ctx, tagged.String(), loginsForSpec(snap, serviceID, spec, image, encodedAuth))
	if err != nil {
		return err
	}

	pinned, err := reference.WithDigest(tagged, di.Descriptor.Digest)
	if err != nil {
		return err
	}

	cs := *spec.TaskTemplate.ContainerSpec
	cs.Image = reference.FamiliarString(pinned)
	spec.TaskTemplate.ContainerSpec = &cs
	renewPlatforms(snap, serviceID, spec, di.Platforms)
	return nil
}

// DescribeWithLogins asks an image's registry for its digest and platforms, with the credentials of a service.
func (c *Control) DescribeWithLogins(ctx context.Context, image string, logins []registryauth.Login) (
	found *registry.DistributionInspect,
	err error,
) {
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()

	err = c.Helpers.Try(ctx, image, logins, func(auth *registry.AuthConfig) (err error) {
		found, err = c.images.Distribution(ctx, image, auth)
		return err
	})
	return found, err
}

// renewPlatforms gives an update the platforms of its new image, if it still has those of the old one and no node has
// one of both. Otherwise a task would be stopped for a successor that cannot run.
func renewPlatforms(snap *store.Snapshot, serviceID string, spec *swarm.ServiceSpec, ofImage []ocispec.Platform) {
	old, ok := store.Get[*cluster.Service](snap, serviceID)
	placement := *cmp.Or(spec.TaskTemplate.Placement, &swarm.Placement{})
	had := placement.Platforms
	if !ok || len(ofImage) == 0 ||
		!slices.Equal(had, cmp.Or(old.Spec.TaskTemplate.Placement, &swarm.Placement{}).Platforms) {
		return
	}

	var image cluster.Image
	for _, p := range ofImage {
		platform := swarm.Platform{OS: p.OS, Architecture: p.Architecture}
		image.Parts = append(image.Parts, cluster.ImagePart{Platform: platform})
	}

	for n := range store.List[*cluster.Node](snap) {
		p := n.Description.Platform
		if p.OS == "" || cluster.SupportsPlatform(had, p) && len(manifestsFor(image.Parts, []swarm.Platform{p})) > 0 {
			return
		}
	}

	placement.Platforms = image.Platforms()
	spec.TaskTemplate.Placement = &placement
}

// needsPin reports whether a new image is to be pinned: if the client requests that, or the service old, which may be
// nil, would otherwise lose its digest. docker/cli 29 resolves the image on create but, regardless of its flags, not on
// update. A service created with --no-resolve-image has no digest to lose.
func needsPin(old *cluster.Service, spec *swarm.ServiceSpec, isRequested bool) bool {
	if old == nil {
		return isRequested
	}
	return currentImage(old) != cluster.ImageOf(spec) && (isRequested || wasPinned(old))
}

// wasPinned reports whether the service's current or previous image has a digest. The previous one matters after an
// update to an image that was not found.
func wasPinned(s *cluster.Service) bool {
	return hasDigest(cluster.ImageOf(s.PreviousSpec)) || hasDigest(currentImage(s))
}

func hasDigest(image string) bool {
	named, err := reference.ParseNormalizedNamed(image)
	_, ok := named.(reference.Digested)
	return err == nil && ok
}

// DescribeTag returns an image's digest and platforms.
func (c *Control) DescribeTag(ctx context.Context, image, login string) (*registry.DistributionInspect, error) {
	found, err := c.DescribePushed(ctx, image)
	if found != nil || err != nil {
		return found, err
	}

	var own *registry.AuthConfig
	if login != "" {
		own, _ = authconfig.Decode(login) // validated with the spec
	}

	err = c.TryLogins(ctx, image, own, func(auth *registry.AuthConfig) (err error) {
		found, err = c.images.Distribution(ctx, image, auth)
		return err
	})
	return found, err
}
