package fake

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// AddImage adds a local image.
func (e *Engine) AddImage(ref string) error { return e.registerImage(e.local, ref) }

// AddRemoteImage makes an image available for pulling.
func (e *Engine) AddRemoteImage(ref string) error { return e.registerImage(e.remote, ref) }

// imageMeta holds an image's metadata. It is kept after the image is removed, since an ID always means the same
// image.
type imageMeta struct {
	config  container.Config
	created time.Time
	comment string
}

// imageSize is the size of every image in bytes. Images share no layers.
const imageSize = 1000

// imagePlatform is the platform of every image.
var imagePlatform = ocispec.Platform{OS: "linux", Architecture: "amd64"}

func (e *Engine) registerImage(images map[string]string, ref string) error {
	n, err := ledger.ParseImageName(ref)
	if err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	images[n.String()] = imageID(n)
	return nil
}

// imageID returns the digest that n pins, or else one derived from its name.
func imageID(n reference.Named) string {
	if d, ok := n.(reference.Digested); ok {
		return d.Digest().String()
	}
	return fakeDigest(n.String())
}

// metaFor returns an image's metadata, creating it if necessary. e.mu must be held.
func (e *Engine) metaFor(id string) *imageMeta {
	meta := e.meta[id]
	if meta == nil {
		meta = &imageMeta{created: time.Unix(0, 0).UTC()}
		e.meta[id] = meta
	}
	return meta
}

// findImage returns the ID of the local image that ref refers to.
func (e *Engine) findImage(ref string) (string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.findImageLocked(ref)
}

func (e *Engine) findImageLocked(ref string) (string, error) {
	familiar := ref
	n, err := ledger.ParseImageName(ref)
	if err == nil {
		if id, ok := e.local[n.String()]; ok {
			return id, nil
		}

		familiar = reference.FamiliarString(n)
	}

	hex := strings.TrimPrefix(ref, "sha256:")
	for name, id := range e.local {
		if hex != "" && strings.HasPrefix(id, "sha256:"+hex) {
			return id, nil
		}
		if n != nil && id == imageID(n) && strings.HasPrefix(name, n.Name()) {
			return id, nil
		}
	}

	if err != nil && !strings.HasPrefix(ref, "sha256:") {
		return "", err
	}

	return "", ledger.Errorf(errdefs.ErrNotFound, "No such image: %s", familiar)
}

// findImageForPlatform returns the ID of a local image if it has the wanted platform. e.mu must be held.
func (e *Engine) findImageForPlatform(ref string, want *ocispec.Platform) (string, error) {
	id, err := e.findImageLocked(ref)
	if err == nil && want != nil && (want.OS != imagePlatform.OS || want.Architecture != imagePlatform.Architecture) {
		return "", ledger.Errorf(errdefs.ErrNotFound,
			"image with reference %s was found but does not provide the specified platform (%s/%s)",
			ref, want.OS, want.Architecture)
	}
	return id, err
}

// imageNames returns the sorted canonical names of a local image. e.mu must be held.
func (e *Engine) imageNames(id string) []string {
	var names []string
	for name, other := range e.local {
		if other == id {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// setImageName points name at image id. An image that loses its last name becomes dangling. e.mu must be held.
func (e *Engine) setImageName(name, id string) {
	if old, ok := e.local[name]; ok && old != id && len(e.imageNames(old)) == 1 {
		e.local[ledger.DanglingPrefix+old] = old
	}
	e.local[name] = id
	if !strings.HasPrefix(name, ledger.DanglingPrefix) {
		delete(e.local, ledger.DanglingPrefix+id)
	}
}

func (e *Engine) imageFacts(id string) ledger.ImageFacts {
	meta := e.metaFor(id)
	return ledger.ImageFacts{
		Names:   e.imageNames(id),
		Labels:  meta.config.Labels,
		Created: meta.created,
		Added:   meta.created,
	}
}

// Images implements engine.LocalImages.
func (e *Engine) Images(_ context.Context, o engine.ImageListOptions) ([]image.Summary, error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	filter, err := ledger.ImageFilter(o, time.Now(), func(ref string) (time.Time, error) {
		id, err := e.findImageLocked(ref)
		if err != nil {
			return time.Time{}, err
		}

		return e.metaFor(id).created, nil
	})
	if err != nil {
		return nil, err
	}

	seen := map[string]bool{}
	users := e.ledger.ContainersByImage()
	list := []image.Summary{}
	for _, id := range e.local {
		if seen[id] {
			continue
		}

		seen[id] = true
		names := filter(e.imageFacts(id))
		if len(names) == 0 {
			continue
		}

		meta := e.metaFor(id)
		s := image.Summary{
			ID:         id,
			Labels:     map[string]string{},
			Created:    meta.created.Unix(),
			Size:       imageSize,
			SharedSize: -1,
			Containers: int64(len(users[id])),
		}
		maps.Copy(s.Labels, meta.config.Labels)
		if o.SharedSize {
			s.SharedSize = 0
		}

		s.RepoTags, s.RepoDigests = ledger.ImageTags(id, names)
		list = append(list, s)
	}

	slices.SortFunc(list, func(a, b image.Summary) int {
		if a.Created != b.Created {
			return int(b.Created - a.Created)
		}

		return strings.Compare(a.ID, b.ID)
	})
	return list, nil
}

// InspectImage implements engine.LocalImages.
func (e *Engine) InspectImage(_ context.Context, ref string, want *ocispec.Platform) (*image.InspectResponse, error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	id, err := e.findImageForPlatform(ref, want)
	if err != nil {
		return nil, err
	}

	meta := e.metaFor(id)
	r := &image.InspectResponse{
		ID:           id,
		Os:           imagePlatform.OS,
		Architecture: imagePlatform.Architecture,
		Size:         imageSize,
		Comment:      meta.comment,
		Config:       &dockerspec.DockerOCIImageConfig{},
		Created:      meta.created.Format(time.RFC3339),
	}
	*r.Config = ledger.ImageConfig(&meta.config)
	r.RootFS = image.RootFS{Type: "layers", Layers: e.imageLayers(id)}
	if m := e.committed[id]; m != nil {
		r.Author = m.author
	}

	r.RepoTags, r.RepoDigests = ledger.ImageTags(id, e.imageNames(id))
	m := image.ManifestSummary{
		ID:        id,
		Available: true,
		Kind:      image.ManifestKindImage,
		ImageData: &image.ImageProperties{
			Platform:   imagePlatform,
			Containers: []string{},
		},
	}
	r.Manifests = []image.ManifestSummary{m}
	return r, nil
}

// ImageHistory implements engine.LocalImages.
func (e *Engine) ImageHistory(
	_ context.Context,
	ref string,
	want *ocispec.Platform,
) ([]image.HistoryResponseItem, error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	id, err := e.findImageForPlatform(ref, want)
	if err != nil {
		return nil, err
	}

	meta := e.metaFor(id)
	h := image.HistoryResponseItem{
		ID:      id,
		Comment: meta.comment,
		Created: meta.created.Unix(),
		Size:    imageSize,
	}
	h.Tags, _ = ledger.ImageTags(id, e.imageNames(id))
	return []image.HistoryResponseItem{h}, nil
}

// TagImage implements engine.LocalImages.
func (e *Engine) TagImage(_ context.Context, ref, name string) error {
	tag, err := ledger.ParseImageTag(name)
	if err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	id, err := e.findImageLocked(ref)
	if err != nil {
		return err
	}

	e.setImageName(tag.String(), id)
	e.ledger.ReportImage(id, reference.FamiliarString(tag), "tag", e.metaFor(id).config.Labels)
	return nil
}

// RemoveImage implements engine.LocalImages.
func (e *Engine) RemoveImage(_ context.Context, ref string, force bool) ([]image.DeleteResponse, error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	id, err := e.findImageLocked(ref)
	if err != nil {
		return nil, err
	}

	byID := strings.HasPrefix(strings.TrimPrefix(id, "sha256:"), strings.TrimPrefix(ref, "sha256:"))
	plan, err := ledger.PlanRemoval(ref, id, !byID, e.imageNames(id), e.ledger.ContainersByImage()[id], force)
	if err != nil {
		return nil, err
	}

	if plan.Keep {
		e.local[ledger.DanglingPrefix+id] = id
	}

	out := []image.DeleteResponse{}
	for _, name := range plan.Drop {
		e.dropName(name, id, &out)
	}

	if !plan.Last || plan.Keep {
		return out, nil
	}

	return append(out, e.reportDeleted(id)), nil
}

// RemovePlatforms implements engine.LocalImages.
func (e *Engine) RemovePlatforms(
	ctx context.Context,
	ref string,
	want []ocispec.Platform,
) ([]image.DeleteResponse, error) {
	for i := range want {
		if _, err := e.InspectImage(ctx, ref, &want[i]); err != nil {
			return nil, err
		}
	}

	return e.RemoveImage(ctx, ref, true) // every image has only one platform
}

// dropName removes a name and appends its "Untagged" entry to out. e.mu must be held.
func (e *Engine) dropName(name, id string, out *[]image.DeleteResponse) {
	if familiar := ledger.FamiliarImage(name); familiar != "" {
		e.ledger.ReportImage(id, familiar, "untag", nil)
		*out = append(*out, image.DeleteResponse{Untagged: familiar})
	} else if len(e.imageNames(id)) > 1 {
		return
	}
	delete(e.local, name)
}

func (e *Engine) reportDeleted(id string) image.DeleteResponse {
	e.ledger.ReportImage(id, id, "delete", nil)
	return image.DeleteResponse{Deleted: id}
}

// PruneImages implements engine.LocalImages.
func (e *Engine) PruneImages(_ context.Context, filters map[string][]string) (*image.PruneReport, error) {
	danglingOnly, pass, err := ledger.ImagePruneFilter(filters, time.Now())
	if err != nil {
		return nil, err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	var all []ledger.ImageName
	for name, id := range e.local {
		all = append(all, ledger.ImageName{Name: name, ID: id})
	}

	r := &image.PruneReport{ImagesDeleted: []image.DeleteResponse{}}
	drop := ledger.PlanPrune(all, e.ledger.ContainersByImage(), danglingOnly, func(n ledger.ImageName) bool {
		return pass(e.imageFacts(n.ID))
	})
	for _, n := range drop {
		e.dropName(n.Name, n.ID, &r.ImagesDeleted)
		if len(e.imageNames(n.ID)) == 0 {
			r.SpaceReclaimed += imageSize
			r.ImagesDeleted = append(r.ImagesDeleted, e.reportDeleted(n.ID))
		}
	}

	e.ledger.ReportImagePrune(r.SpaceReclaimed)
	return r, nil
}
