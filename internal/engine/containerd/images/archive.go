package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/go-archive/compression"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/dockerfile"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Load implements engine.ImageArchives.
func (s *Service) Load(ctx context.Context, r io.Reader) ([]string, error) {
	ctx, release, err := s.client.WithLease(s.withNamespace(ctx))
	if err != nil {
		return nil, err
	}
	defer func() { _ = release(context.WithoutCancel(ctx)) }() // if this fails, the lease expires

	tar, err := compression.DecompressStream(r)
	if err != nil {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid archive: %s", err)
	}
	defer tar.Close()

	store := s.client.ContentStore()
	index, err := archive.ImportIndex(ctx, store, tar)
	if err != nil {
		if ctxErr := ctx.Err(); ctxErr != nil {
			return nil, ctxErr
		}

		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid archive: %s", err)
	}

	// Set GC labels on the content that is present. Other platforms may be missing.
	listChildren := func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if d.Size > maxManifestSize && !c8dimages.IsLayerType(d.MediaType) {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
				"invalid archive: %s of type %s has %d bytes", d.Digest, d.MediaType, d.Size)
		}

		children, err := c8dimages.Children(ctx, store, d)
		if errdefs.IsNotFound(err) {
			return nil, c8dimages.ErrSkipDesc
		}

		return children, err
	}

	listChecked := checkChildren(c8dimages.HandlerFunc(listChildren))
	if err := c8dimages.Walk(ctx, c8dimages.SetChildrenLabels(store, listChecked), index); err != nil {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid archive: %s", err)
	}

	var idx ocispec.Index
	if err := s.readJSON(ctx, index, &idx); err != nil {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid archive: %s", err)
	}

	names := []string{}
	for _, m := range idx.Manifests {
		if _, ok := m.Annotations[c8dimages.AnnotationManifestSubject]; ok {
			continue // a referrer, such as a signature
		}

		display, err := s.loadImage(ctx, m)
		if err != nil {
			return names, err
		}

		names = append(names, display)
	}

	return names, nil
}

// loadImage unpacks and names one image of an imported archive. It returns the name or ID to show the user.
func (s *Service) loadImage(ctx context.Context, d ocispec.Descriptor) (display string, err error) {
	target := ocispec.Descriptor{MediaType: d.MediaType, Digest: d.Digest, Size: d.Size}
	s.cache.invalidate(target.Digest)
	info, err := s.defaultVariant(ctx, target)
	if err != nil {
		return "", ledger.Errorf(errdefs.ErrInvalidArgument,
			"invalid archive: %s is not complete: %s", target.Digest, err)
	}

	id := target.Digest.String()
	name := archiveName(d.Annotations)
	if name == "" {
		name = ledger.DanglingPrefix + id
	}

	if !info.unpacked && (info.platform.OS == "" || platforms.Default().Match(info.platform)) {
		if err := s.unpack(ctx, c8dimages.Image{Name: name, Target: target}, info); err != nil {
			return "", ledger.Errorf(errdefs.ErrInvalidArgument, "invalid archive: unpack %s: %s", target.Digest, err)
		}
	}

	s.namesMu.Lock()
	defer s.namesMu.Unlock()

	if err := s.leaseFresh(ctx, name, target); err != nil {
		return "", err
	}
	if err := s.setName(ctx, name, target, ""); err != nil {
		return "", err
	}

	s.ledger.ReportImage(id, id, "load", info.image.Config.Labels)
	display = ledger.FamiliarImage(name)
	if display == "" {
		display = id
	}

	return display, nil
}

// archiveName returns the canonical name in an archive's annotations, or "". It ignores a bare tag, as found in OCI
// layouts, which names no repository, and a digest reference, which no registry has confirmed.
func archiveName(annotations map[string]string) string {
	name := annotations[c8dimages.AnnotationImageName]
	if name == "" {
		name = annotations[ocispec.AnnotationRefName]
		if !strings.ContainsAny(name, ":/") {
			return ""
		}
	}

	n, err := ledger.ParseImageTag(name)
	if err != nil {
		return ""
	}

	return n.String()
}

// Save implements engine.ImageArchives.
func (s *Service) Save(ctx context.Context, refs []string, want []ocispec.Platform, w io.Writer) error {
	ctx, release, err := s.client.WithLease(s.withNamespace(ctx))
	if err != nil {
		return err
	}
	defer func() { _ = release(context.WithoutCancel(ctx)) }() // if this fails, the lease expires

	opts := []archive.ExportOpt{
		archive.WithSkipNonDistributableBlobs(),
		archive.WithSkipMissing(s.client.ContentStore()),
	}
	matcher := availableFirst{platforms.Default(), map[string]bool{}}
	var indexes [][]*variant
	labelsByID := map[string]map[string]string{} // for the events
	for _, ref := range refs {
		found, err := s.findImagesToSave(ctx, ref)
		if err != nil {
			return err
		}

		for _, img := range found {
			target, err := s.saveTarget(ctx, img, want)
			if err != nil {
				return err
			}
			if err := s.leaseContent(ctx, img.Target); err != nil {
				return err
			}

			all, err := s.variants(ctx, img.Target)
			if err != nil {
				return err
			}

			if c8dimages.IsIndexType(target.MediaType) { // manifest.json has to pick one platform
				indexes = append(indexes, all)
				matcher.addMissing(all)
			}

			opts = append(opts, archive.WithManifest(target, exportNames(img.Name)...))
			labelsByID[img.Target.Digest.String()] = s.imageLabels(ctx, img.Target)
		}
	}

	if len(want) > 0 {
		opts = append(opts, archive.WithPlatform(platforms.Ordered(want...)))
	} else {
		opts = append(opts, archive.WithPlatform(matcher))
		if !matcher.coversAll(indexes) {
			opts = append(opts, archive.WithSkipDockerManifest())
		}
	}

	if err := s.client.Export(ctx, w, opts...); err != nil {
		if ctxErr := ctx.Err(); ctxErr != nil {
			return ctxErr
		}

		return fmt.Errorf("save %s: %w", strings.Join(refs, ", "), err)
	}

	for id, labels := range labelsByID {
		s.ledger.ReportImage(id, id, "save", labels)
	}

	return nil
}

func exportNames(name string) []string {
	if name == "" || strings.HasPrefix(name, ledger.DanglingPrefix) {
		return nil
	}
	return []string{name}
}

// findImagesToSave returns the images that ref selects. A name without a tag selects all tags of the repository. An
// image selected by ID or digest is returned without a name.
func (s *Service) findImagesToSave(ctx context.Context, ref string) ([]c8dimages.Image, error) {
	img, err := s.findRecord(ctx, ref)
	named, parseErr := reference.ParseNormalizedNamed(ref)
	byID := err == nil && isID(img.Target.Digest, ref)
	if parseErr == nil && reference.IsNameOnly(named) && !byID {
		list, err := s.records.List(ctx)
		if err != nil {
			return nil, err
		}

		var found []c8dimages.Image
		for _, record := range list {
			n, err := reference.ParseNormalizedNamed(record.Name)
			if err != nil || strings.HasPrefix(record.Name, ledger.DanglingPrefix) || n.Name() != named.Name() {
				continue
			}

			if _, ok := n.(reference.Tagged); ok {
				found = append(found, record)
			}
		}

		if len(found) == 0 {
			return nil, noSuchImage(reference.FamiliarString(reference.TagNameOnly(named)))
		}

		return found, nil
	}
	if err != nil {
		return nil, err
	}

	if _, ok := named.(reference.Digested); ok || byID {
		img.Name = ""
	}

	return []c8dimages.Image{img}, nil
}

// saveTarget returns the descriptor to export: a manifest if exactly one platform is wanted, otherwise the image's
// own target. All wanted platforms must be available.
func (s *Service) saveTarget(
	ctx context.Context,
	img c8dimages.Image,
	want []ocispec.Platform,
) (ocispec.Descriptor, error) {
	target := img.Target
	for i := range want {
		info, err := s.platformVariant(ctx, displayName(img, img.Target.Digest.String()), img.Target, &want[i])
		if err != nil {
			return target, err
		}

		if len(want) == 1 {
			target = info.desc
		}
	}

	if _, err := s.defaultVariant(ctx, img.Target); err != nil { // no platform is available
		return target, err
	}

	target.Annotations, target.Platform = nil, nil
	return target, nil
}

// availableFirst matches every platform. It prefers platforms whose content is missing from none of the saved
// indexes, then the host's. That keeps manifest.json, which lists one platform per image, from naming missing
// content.
type availableFirst struct {
	platforms.MatchComparer
	missing map[string]bool
}

// addMissing records the platforms of an image that are not available locally.
func (m availableFirst) addMissing(all []*variant) {
	for _, v := range all {
		if !v.available {
			m.missing[platforms.FormatAll(v.platform)] = true
		}
	}
}

// coversAll reports whether every index has a usable platform. If not, the archive gets no manifest.json.
func (m availableFirst) coversAll(saved [][]*variant) bool {
	usable := func(v *variant) bool { return v.attests == "" && !m.missing[platforms.FormatAll(v.platform)] }
	for _, all := range saved {
		if !slices.ContainsFunc(all, usable) {
			return false
		}
	}
	return true
}

func (availableFirst) Match(ocispec.Platform) bool { return true }

func (m availableFirst) Less(a, b ocispec.Platform) bool {
	lacks := func(p ocispec.Platform) bool { return m.missing[platforms.FormatAll(platforms.Normalize(p))] }
	if al, bl := lacks(a), lacks(b); al != bl {
		return bl
	}
	if am, bm := m.MatchComparer.Match(a), m.MatchComparer.Match(b); am != bm {
		return am
	}
	return m.MatchComparer.Less(a, b)
}

// Import implements engine.ImageArchives.
func (s *Service) Import(ctx context.Context, r io.Reader, o engine.ImportOptions) (string, error) {
	var name string
	if o.Name != "" {
		n, err := ledger.ParseImageTag(o.Name)
		if err != nil {
			return "", err
		}

		name = n.String()
	}

	config, err := dockerfile.Apply(&container.Config{}, o.Changes)
	if err != nil {
		return "", err
	}

	platform := platforms.DefaultSpec()
	if o.Platform != nil {
		platform = *o.Platform
	}

	ctx, release, err := s.client.WithLease(s.withNamespace(ctx))
	if err != nil {
		return "", err
	}
	defer func() { _ = release(context.WithoutCancel(ctx)) }() // if this fails, the lease expires

	tar, err := compression.DecompressStream(r)
	if err != nil {
		return "", ledger.Errorf(errdefs.ErrInvalidArgument, "invalid archive: %s", err)
	}
	defer tar.Close()

	layer, diffID, err := s.writeLayer(ctx, func(w io.Writer) error { _, err := io.Copy(w, tar); return err })
	if err != nil {
		return "", importError(ctx, err)
	}

	created := time.Now().UTC()
	target, err := s.createImage(ctx, imageSpec{
		name:   name,
		action: "tag",
		layers: []ocispec.Descriptor{layer},
		image: dockerspec.DockerOCIImage{
			Image: ocispec.Image{
				Created:  &created,
				Platform: platform,
				RootFS: ocispec.RootFS{
					Type:    "layers",
					DiffIDs: []digest.Digest{diffID},
				},
				History: []ocispec.History{{Created: &created, Comment: o.Message}},
			},
			Config: ledger.ImageConfig(config),
		},
	})
	if err != nil {
		return "", importError(ctx, err)
	}

	id := target.Digest.String()
	s.ledger.ReportImage(id, id, "import", config.Labels)
	return id, nil
}

// importError blames err on the archive, unless it is a cancellation or a failure of the host.
func importError(ctx context.Context, err error) error {
	if ctxErr := ctx.Err(); ctxErr != nil {
		return ctxErr
	}

	var class interface{ Unavailable() }
	if errors.As(err, &class) || errdefs.IsResourceExhausted(err) || errors.Is(err, content.ErrReset) {
		return err
	}
	return ledger.Errorf(errdefs.ErrInvalidArgument, "cannot import: %s", err)
}
