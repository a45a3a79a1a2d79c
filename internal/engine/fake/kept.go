package fake

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

var _ engine.KeptImages = (*Engine)(nil)

// DescribeImage implements engine.KeptImages. An image counts as pulled if a registry has it.
func (e *Engine) DescribeImage(_ context.Context, ref string) (*engine.StoredImage, error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	id, err := ref[strings.LastIndex(ref, "@")+1:], error(nil)
	if !e.hasBlobs(id) {
		id, err = e.findImageLocked(ref)
	}
	if err != nil {
		return nil, err
	}

	root := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.Digest(id), Size: 1}
	manifest := root
	manifest.Platform = new(imagePlatform)
	out := &engine.StoredImage{
		ImageContent: engine.ImageContent{Root: root, Manifests: []ocispec.Descriptor{manifest}},
		Sizes:        []int64{imageSize},
	}
	for _, name := range e.imageNames(id) {
		if n, err := ledger.ParseImageName(name); err == nil && (e.AnyImage || e.remote[name] == id) {
			out.Repositories = append(out.Repositories, n.Name())
		}
	}

	if owner, ok := e.madeFor[id]; ok {
		out.Manifests[0].Platform, out.MadeFor = nil, []string{owner}
	}

	return out, nil
}

// ImportFiles implements engine.ImageArchives.
func (e *Engine) ImportFiles(_ context.Context, r io.Reader, owner, _ string) (string, error) {
	id, err := digest.FromReader(io.MultiReader(strings.NewReader(owner), r))
	if err != nil {
		return "", ledger.Errorf(errdefs.ErrInvalidArgument, "cannot import: %s", err)
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.madeFor == nil {
		e.madeFor = map[string]string{}
	}
	e.madeFor[id.String()] = owner
	return id.String(), nil
}

// hasBlobs reports whether an image has a name, is kept, or was imported as files. e.mu must be held.
func (e *Engine) hasBlobs(id string) bool {
	return e.kept[id] != "" || e.madeFor[id] != "" || len(e.imageNames(id)) > 0
}

// KeepImage implements engine.KeptImages. A fetch that succeeds counts as having stored the image.
func (e *Engine) KeepImage(ctx context.Context, img engine.ImageContent, fetch engine.FetchFunc) error {
	if err := e.ensureBlobs(ctx, img, fetch); err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if e.kept == nil {
		e.kept = map[string]string{}
	}
	e.kept[img.Root.Digest.String()] = img.Ref
	return nil
}

func (e *Engine) ensureBlobs(ctx context.Context, img engine.ImageContent, fetch engine.FetchFunc) error {
	e.mu.Lock()
	whole := e.hasBlobs(img.Root.Digest.String())
	e.mu.Unlock()

	switch {
	case whole:
		return nil
	case fetch == nil:
		return ledger.Errorf(errdefs.ErrNotFound, "No such image: %s", img.Ref)
	}
	return fetch(ctx, img)
}

// KeptImageIDs implements engine.KeptImages.
func (e *Engine) KeptImageIDs(context.Context) ([]string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Sorted(maps.Keys(e.kept)), nil
}

// ReleaseImage implements engine.KeptImages.
func (e *Engine) ReleaseImage(_ context.Context, id string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.kept, id)
	return nil
}

// AdoptImage implements engine.KeptImages.
func (e *Engine) AdoptImage(_ context.Context, id string) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	if ref := e.kept[id]; ref != "" {
		e.setImageName(engine.TagForDigest(ref), id)
	}
	delete(e.kept, id)
	return nil
}

// SaveContent implements engine.KeptImages. Its archive is the list of references, and cannot be loaded.
func (e *Engine) SaveContent(
	ctx context.Context,
	images []engine.ImageContent,
	fetch engine.FetchFunc,
	w io.Writer,
) error {
	var refs []string
	for _, img := range images {
		if err := e.ensureBlobs(ctx, img, fetch); err != nil {
			return err
		}
		refs = append(refs, img.Ref)
	}

	_, err := fmt.Fprintln(w, strings.Join(refs, "\n"))
	return err
}
