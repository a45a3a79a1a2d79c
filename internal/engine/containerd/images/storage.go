package images

import (
	"context"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	c8dlabels "github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine"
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

// SizesByOwner returns the bytes of the blobs and layers that only one owner's images have. owners is by image ID.
func (s *Service) SizesByOwner(ctx context.Context, owners map[string][]string) (map[string]int64, error) {
	ctx = s.withNamespace(ctx)
	groups, err := s.groupByID(ctx)
	if err != nil {
		return nil, err
	}

	parts := map[string]storageSizes{} // by owner
	for id, group := range groups {
		variants, _ := s.variants(ctx, group.target) // none if it was removed meanwhile
		for _, owner := range owners[id.String()] {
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
