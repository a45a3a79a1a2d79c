package images

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	c8dlabels "github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// fetchedLabel marks the root blob of an image that this node did not have until it fetched the image.
const fetchedLabel = "shoal/fetched"

// noteFetch returns a function to call after an attempt to fetch an image. It marks the image if it has arrived since.
func (s *Service) noteFetch(ctx context.Context, root digest.Digest) (done func()) {
	ctx, store := s.withNamespace(ctx), s.client.ContentStore()
	if _, err := store.Info(ctx, root); !errdefs.IsNotFound(err) {
		return func() {}
	}

	return func() {
		info := content.Info{Digest: root, Labels: map[string]string{fetchedLabel: "true"}}
		_, _ = store.Update(ctx, info, "labels."+fetchedLabel) // without the mark, the image only stays longer
	}
}

// IsReplaceable reports whether an image is known to have come from a registry, another node or a deploy.
func (s *Service) IsReplaceable(ctx context.Context, id string) bool {
	info, _ := s.client.ContentStore().Info(s.withNamespace(ctx), digest.Digest(id)) // no labels after an error
	for label := range info.Labels {
		// A task also "pulls" an image that was built here by hand, under its name in the swarm.
		host, isPulled := strings.CutPrefix(label, c8dlabels.LabelDistributionSource+".")
		isInRegistry := isPulled && host != engine.SwarmHost
		if isInRegistry || label == fetchedLabel || strings.HasPrefix(label, engine.MadeForLabel("")) {
			return true
		}
	}
	return false
}

// listWithKept is like groupByID, but includes the images that are kept without a name, under their names in the swarm.
func (s *Service) listWithKept(ctx context.Context) (map[digest.Digest]*imageGroup, error) {
	groups, err := s.groupByID(ctx)
	if err != nil {
		return nil, err
	}

	all, err := s.client.LeasesService().List(ctx)
	for _, lease := range all {
		id, isKept := strings.CutPrefix(lease.ID, keptPrefix)
		if !isKept || groups[digest.Digest(id)] != nil {
			continue
		}
		if root, err := s.findRoot(ctx, id); err == nil { // it may not have arrived yet
			groups[root.Digest] = &imageGroup{target: root, names: []string{lease.Labels[refLabel]}}
		}
	}
	return groups, err
}

// findOwners returns the values of a label among each image's containers. An image without containers belongs to the
// owners of the other versions in its repository.
func (s *Service) findOwners(groups map[digest.Digest]*imageGroup, label string) map[digest.Digest][]string {
	repositoryOf := func(group *imageGroup) string {
		repository, _, _ := strings.Cut(group.names[0], "@")
		return repository
	}

	containers := s.ledger.ContainersByImage()
	owners, byRepository := map[digest.Digest][]string{}, map[string][]string{}
	for id, group := range groups {
		for _, c := range containers[id.String()] {
			if owner := c.Config.Labels[label]; owner != "" && !slices.Contains(owners[id], owner) {
				owners[id] = append(owners[id], owner)
			}
		}
		byRepository[repositoryOf(group)] = append(byRepository[repositoryOf(group)], owners[id]...)
	}

	for id, group := range groups {
		if len(owners[id]) == 0 && !strings.HasPrefix(group.names[0], ledger.DanglingPrefix) {
			owners[id] = byRepository[repositoryOf(group)]
		}
	}
	return owners
}

// SizesByOwner returns the bytes of the blobs and layers that only one owner's images have. label is the label that
// names a container's owner.
func (s *Service) SizesByOwner(ctx context.Context, label string) (map[string]int64, error) {
	ctx = s.withNamespace(ctx)
	groups, err := s.listWithKept(ctx)
	if err != nil {
		return nil, err
	}

	owners := s.findOwners(groups, label)
	parts := map[string]storageSizes{} // by owner
	for id, group := range groups {
		variants, err := s.readVariants(ctx, group.target, 0)
		if err != nil { // it was removed meanwhile
			continue
		}

		for _, owner := range owners[id] {
			if parts[owner] == nil {
				parts[owner] = storageSizes{}
			}
			parts[owner].add(group.target, variants)
		}
	}

	ownerCounts := map[string]int{}
	for _, sizes := range parts {
		for key := range sizes {
			ownerCounts[key]++
		}
	}

	totals := map[string]int64{}
	for owner, sizes := range parts {
		for key, size := range sizes {
			if ownerCounts[key] == 1 {
				totals[owner] += size
			}
		}
	}
	return totals, ctx.Err()
}
