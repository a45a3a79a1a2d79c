package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/volume/homes"
)

// maxCachedParts bounds a [partsCache], at about 4 MB.
const maxCachedParts = 20_000

// ChooseDigest implements [tagcheck.Tags].
func (c *Control) ChooseDigest(
	ctx context.Context,
	snap *store.Snapshot,
	s *cluster.Service,
	found string,
) (string, error) {
	tag, running := cluster.SplitDigest(currentImage(s))
	rejected, platforms := s.TagStatus().Rejected, platformsOfNodes(snap, s)
	if found == running || slices.Contains(rejected, found) || len(platforms) == 0 {
		return found, nil
	}

	parts, err := c.findParts(ctx, snap, s, found)
	if err != nil {
		return "", err
	}

	manifests := manifestsFor(parts, platforms)
	if len(manifests) == 0 {
		return "", fmt.Errorf("%s now has no image for %s/%s: push one for that platform",
			tag, platforms[0].OS, platforms[0].Architecture)
	}

	for _, known := range append([]string{running}, rejected[max(0, len(rejected)-1):]...) {
		parts, _ := c.findParts(ctx, snap, s, known) // an image that cannot be read counts as another one
		if slices.Equal(manifestsFor(parts, platforms), manifests) {
			return known, nil
		}
	}
	return found, nil
}

// platformsOfNodes returns the platforms of the nodes that suit the service, whatever their state.
func platformsOfNodes(snap *store.Snapshot, s *cluster.Service) (platforms []swarm.Platform) {
	for n := range store.List[*cluster.Node](snap) {
		if p := n.Description.Platform; p.OS != "" && !slices.Contains(platforms, p) && homes.Suits(n, s) {
			platforms = append(platforms, p)
		}
	}
	return platforms
}

// manifestsFor returns the sorted digests of the parts that run on one of the nodes' platforms.
func manifestsFor(parts []cluster.ImagePart, nodes []swarm.Platform) (digests []string) {
	for _, part := range parts {
		image := []swarm.Platform{part.Platform}
		runsOn := func(node swarm.Platform) bool {
			if strings.HasPrefix(node.Architecture, "armv") { // images name the version apart
				node.Architecture = "arm"
			}
			return cluster.SupportsPlatform(image, node)
		}
		if slices.ContainsFunc(nodes, runsOn) {
			digests = append(digests, part.Digest)
		}
	}

	slices.Sort(digests)
	return digests
}

// findParts returns the manifests of the image with that digest in the service's repository.
func (c *Control) findParts(
	ctx context.Context,
	snap *store.Snapshot,
	s *cluster.Service,
	digest string,
) ([]cluster.ImagePart, error) {
	tag, _ := cluster.SplitDigest(currentImage(s))
	if cluster.IsSwarmImage(tag) || digest == "" {
		if img, ok := store.Get[*cluster.Image](snap, digest); ok {
			return img.Parts, nil
		}
		return nil, notFound("image", tag)
	}

	image := tag + "@" + digest
	if parts, ok := c.imageParts.get(image); ok {
		return parts, nil
	}

	var manifests []ocispec.Descriptor
	logins := registryauth.OfService(snap.EncodedLogins(s.ID, tag))
	err := c.Helpers.Try(ctx, image, logins, func(auth *registry.AuthConfig) (err error) {
		ctx, cancel := context.WithTimeout(ctx, registryTimeout)
		defer cancel()

		manifests, err = c.images.Manifests(ctx, image, auth)
		return err
	})
	if err != nil {
		return nil, err
	}

	parts := make([]cluster.ImagePart, len(manifests))
	for i, d := range manifests {
		parts[i].Digest = d.Digest.String()
		if p := d.Platform; p != nil {
			parts[i].Platform = swarm.Platform{OS: p.OS, Architecture: p.Architecture}
		}
	}

	c.imageParts.put(image, parts)
	return parts, nil
}

// partsCache holds the manifests of pinned images. They never change, and registries count each reading as a pull.
type partsCache struct {
	mu      sync.Mutex
	byImage map[string][]cluster.ImagePart
	size    int
}

func (c *partsCache) get(image string) ([]cluster.ImagePart, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	parts, ok := c.byImage[image]
	return parts, ok
}

func (c *partsCache) put(image string, parts []cluster.ImagePart) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.byImage == nil || c.size > maxCachedParts {
		c.byImage, c.size = map[string][]cluster.ImagePart{}, 0
	}
	c.byImage[image] = parts
	c.size += 1 + len(parts)
}
