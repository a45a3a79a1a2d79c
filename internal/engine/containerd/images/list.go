package images

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	c8dlabels "github.com/containerd/containerd/v2/pkg/labels"
	"github.com/moby/moby/api/types/image"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/order"
)

// imageGroup holds all names of one image. containerd keeps a separate record for each name.
type imageGroup struct {
	target ocispec.Descriptor
	names  []string  // canonical, sorted
	tagged time.Time // creation time of the newest record
}

func (s *Service) groupByID(ctx context.Context) (map[digest.Digest]*imageGroup, error) {
	list, err := s.records.List(ctx)
	if err != nil {
		return nil, err
	}

	all := map[digest.Digest]*imageGroup{}
	for _, record := range list {
		group := all[record.Target.Digest]
		if group == nil {
			group = &imageGroup{target: record.Target}
			all[record.Target.Digest] = group
		}

		group.names = append(group.names, record.Name)
		group.tagged = order.Latest(group.tagged, record.CreatedAt)
	}

	for _, group := range all {
		slices.Sort(group.names)
	}

	return all, nil
}

// facts returns the properties that image filters match against.
func (group *imageGroup) facts(info *variant) ledger.ImageFacts {
	return ledger.ImageFacts{
		Names:   group.names,
		Labels:  info.image.Config.Labels,
		Created: createdAt(info, group.tagged),
		Added:   group.tagged,
	}
}

// createdAt returns the image's build time, or fallback if its config has none.
func createdAt(info *variant, fallback time.Time) time.Time {
	if t := info.image.Created; t != nil && !t.IsZero() {
		return *t
	}
	return fallback
}

// Images implements engine.LocalImages.
func (s *Service) Images(ctx context.Context, o engine.ImageListOptions) ([]image.Summary, error) {
	ctx = s.withNamespace(ctx)
	filter, err := ledger.ImageFilter(o, time.Now(), func(ref string) (time.Time, error) {
		img, info, err := s.findVariant(ctx, ref, nil)
		if err != nil {
			return time.Time{}, err
		}

		return createdAt(info, img.CreatedAt), nil
	})
	if err != nil {
		return nil, err
	}

	all, err := s.groupByID(ctx)
	if err != nil {
		return nil, err
	}

	users := s.ledger.ContainersByImage()
	list := []image.Summary{}
	layers := layerCount{}
	variantsByID := map[string][]*variant{}
	for id, group := range all {
		variants, err := s.variants(ctx, group.target)
		info := selectVariant(variants, nil)
		if err != nil || info == nil {
			s.log.Warn("an image is not complete", "image", id.String(), "error", err)
			info = &variant{}
		}

		layers.add(variants)
		names := filter(group.facts(info))
		if len(names) == 0 {
			continue
		}

		labels := info.image.Config.Labels
		if labels == nil {
			labels = map[string]string{}
		}

		summary := image.Summary{
			ID:         id.String(),
			Created:    createdAt(info, group.tagged).Unix(),
			Labels:     labels,
			SharedSize: -1,
			Containers: int64(len(users[id.String()])),
			Descriptor: &group.target,
		}
		summary.RepoTags, summary.RepoDigests = ledger.ImageTags(summary.ID, names)
		summary.Manifests, summary.Size = summarizeManifests(variants, users[summary.ID])
		for _, m := range summary.Manifests {
			if o.Identity && m.ImageData != nil {
				m.ImageData.Identity = s.pullIdentity(ctx, id)
			}
		}

		variantsByID[summary.ID] = variants
		list = append(list, summary)
	}

	for i := range list {
		if o.SharedSize {
			list[i].SharedSize = layers.sharedSize(variantsByID[list[i].ID])
		}
	}

	slices.SortFunc(list, func(a, b image.Summary) int {
		if a.Created != b.Created {
			return int(b.Created - a.Created)
		}

		return strings.Compare(a.ID, b.ID)
	})
	return list, nil
}

// layerCount counts the images that use each layer, by chain ID.
type layerCount map[string]int

// add counts the layers of one image, each once.
func (c layerCount) add(variants []*variant) {
	for chain := range snapshotSizes(variants) {
		c[chain]++
	}
}

// sharedSize returns how many bytes of an image's unpacked layers other images also use.
func (c layerCount) sharedSize(variants []*variant) (sum int64) {
	for chain, size := range snapshotSizes(variants) {
		if c[chain] > 1 {
			sum += size
		}
	}
	return sum
}

// snapshotSizes returns the unpacked sizes of an image's layers, by chain ID.
func snapshotSizes(variants []*variant) map[string]int64 {
	m := map[string]int64{}
	for _, v := range variants {
		for _, l := range v.layers {
			m[l.chainID] = l.size
		}
	}
	return m
}

// summarizeManifests returns the API's view of an image's variants and their total size in bytes.
func summarizeManifests(variants []*variant, users []*ledger.Container) (list []image.ManifestSummary, size int64) {
	for _, v := range variants {
		m := image.ManifestSummary{
			ID:         v.desc.Digest.String(),
			Descriptor: v.descriptor(),
			Available:  v.available,
			Kind:       image.ManifestKindImage,
		}
		m.Size.Content = v.size
		m.Size.Total = v.size + v.unpackedSize
		if v.attests != "" {
			m.Kind = image.ManifestKindAttestation
			m.AttestationData = &image.AttestationProperties{For: v.attests}
		} else {
			m.ImageData = &image.ImageProperties{Platform: v.platform, Containers: []string{}}
			m.ImageData.Size.Unpacked = v.unpackedSize
			for _, c := range users {
				if c.Manifest != nil && c.Manifest.Digest == v.desc.Digest {
					m.ImageData.Containers = append(m.ImageData.Containers, c.ID)
				}
			}
		}

		size += m.Size.Total
		list = append(list, m)
	}

	return list, size
}

// InspectImage implements engine.LocalImages.
func (s *Service) InspectImage(
	ctx context.Context,
	ref string,
	platform *ocispec.Platform,
) (*image.InspectResponse, error) {
	ctx = s.withNamespace(ctx)
	img, info, err := s.findVariant(ctx, ref, platform)
	if err != nil {
		return nil, err
	}

	group, err := s.findGroup(ctx, img)
	if err != nil {
		return nil, err
	}

	variants, err := s.variants(ctx, img.Target)
	if err != nil {
		return nil, err
	}

	id := img.Target.Digest.String()
	r := &image.InspectResponse{
		ID:           id,
		Created:      createdAt(info, group.tagged).UTC().Format(time.RFC3339Nano),
		Author:       info.image.Author,
		Config:       &info.image.Config,
		Architecture: info.image.Architecture,
		Variant:      info.image.Variant,
		Os:           info.image.OS,
		OsVersion:    info.image.OSVersion,
		RootFS:       image.RootFS{Type: info.image.RootFS.Type},
		Metadata:     image.Metadata{LastTagTime: group.tagged},
		Descriptor:   &group.target,
		Identity:     s.pullIdentity(ctx, img.Target.Digest),
	}
	r.RepoTags, r.RepoDigests = ledger.ImageTags(id, group.names)
	r.Manifests, r.Size = summarizeManifests(variants, s.ledger.ContainersByImage()[id])
	if platform != nil {
		r.Size = info.size + info.unpackedSize
		r.Descriptor = new(info.descriptor())
	}

	for _, d := range info.image.RootFS.DiffIDs {
		r.RootFS.Layers = append(r.RootFS.Layers, d.String())
	}

	if h := info.image.History; len(h) > 0 {
		r.Comment = h[len(h)-1].Comment
	}

	return r, nil
}

// pullIdentity returns the repositories that an image was pulled from or pushed to, or nil if none is known.
// containerd records them without the registry's port.
func (s *Service) pullIdentity(ctx context.Context, id digest.Digest) *image.Identity {
	info, err := s.client.ContentStore().Info(ctx, id)
	if err != nil {
		return nil
	}

	var sources []image.PullIdentity
	for _, key := range slices.Sorted(maps.Keys(info.Labels)) {
		if host, ok := strings.CutPrefix(key, c8dlabels.LabelDistributionSource+"."); ok {
			for repo := range strings.SplitSeq(info.Labels[key], ",") {
				sources = append(sources, image.PullIdentity{Repository: host + "/" + repo})
			}
		}
	}

	if sources == nil {
		return nil
	}

	return &image.Identity{Pull: sources}
}

// findGroup returns all names of an image, or NotFound if the last one has been removed.
func (s *Service) findGroup(ctx context.Context, img c8dimages.Image) (*imageGroup, error) {
	all, err := s.groupByID(ctx)
	if err != nil {
		return nil, err
	}
	if group := all[img.Target.Digest]; group != nil {
		return group, nil
	}
	return nil, noSuchImage(displayName(img, img.Target.Digest.String()))
}

// ImageHistory implements engine.LocalImages.
func (s *Service) ImageHistory(
	ctx context.Context,
	ref string,
	platform *ocispec.Platform,
) ([]image.HistoryResponseItem, error) {
	ctx = s.withNamespace(ctx)
	img, info, err := s.findVariant(ctx, ref, platform)
	if err != nil {
		return nil, err
	}

	group, err := s.findGroup(ctx, img)
	if err != nil {
		return nil, err
	}

	list := []image.HistoryResponseItem{}
	layers := info.layers
	for _, h := range info.image.History {
		item := image.HistoryResponseItem{ID: "<missing>", Comment: h.Comment, CreatedBy: h.CreatedBy}
		if h.Created != nil {
			item.Created = h.Created.Unix()
		}

		if !h.EmptyLayer && len(layers) > 0 {
			item.Size = layers[0].size
			layers = layers[1:]
		}

		list = append(list, item)
	}

	slices.Reverse(list)
	if len(list) > 0 {
		list[0].ID = img.Target.Digest.String()
		list[0].Tags, _ = ledger.ImageTags(list[0].ID, group.names)
	}

	return list, nil
}

// TotalSize returns the disk usage of the listed images in bytes. Shared blobs and layers count once.
func (s *Service) TotalSize(ctx context.Context, list []image.Summary) (sum int64, err error) {
	ctx = s.withNamespace(ctx)
	all := storageSizes{}
	for _, summary := range list {
		variants, err := s.variants(ctx, *summary.Descriptor)
		if err != nil {
			continue // removed meanwhile
		}

		all.add(*summary.Descriptor, variants)
	}

	for _, size := range all {
		sum += size
	}

	return sum, ctx.Err()
}

// Count returns the number of images. An image with several names counts once.
func (s *Service) Count(ctx context.Context) (int, error) {
	all, err := s.groupByID(s.withNamespace(ctx))
	return len(all), err
}
