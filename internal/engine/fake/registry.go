package fake

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/system"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/dockerfile"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/wait"
)

// resolveRemote returns the ID of the image that pulling n with these credentials would fetch.
func (e *Engine) resolveRemote(n reference.Named, auth *registry.AuthConfig) (string, error) {
	if e.Authorize != nil {
		if err := e.Authorize(n, auth); err != nil {
			return "", err
		}
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	if id, ok := e.remote[n.String()]; ok {
		return id, nil
	}

	for name, id := range e.remote {
		if id == imageID(n) && strings.HasPrefix(name, n.Name()) {
			return id, nil
		}
	}

	if e.AnyImage {
		return imageID(n), nil
	}

	return "", ledger.Errorf(engine.ErrNoManifest,
		"manifest for %s not found: manifest unknown", reference.FamiliarString(n))
}

// Pull implements engine.Registries.
func (e *Engine) Pull(ctx context.Context, ref string, o engine.PullOptions, report func(jsonstream.Message)) error {
	n, err := ledger.ParseImageName(ref)
	if err != nil {
		return err
	}

	if report == nil {
		report = func(jsonstream.Message) {}
	}

	if p := o.Platform; p != nil && (p.OS != imagePlatform.OS || p.Architecture != imagePlatform.Architecture) {
		return ledger.Errorf(errdefs.ErrNotFound,
			"no matching manifest for %s/%s in the manifest list entries", p.OS, p.Architecture)
	}
	if !o.AllTags {
		return e.pullOne(ctx, n, o.Auth, report)
	}

	e.mu.Lock()
	var tags []string
	for name := range e.remote {
		if r, err := reference.ParseNormalizedNamed(name); err == nil && r.Name() == n.Name() {
			tags = append(tags, name)
		}
	}
	e.mu.Unlock()

	if len(tags) == 0 { // the repository is missing or, with AnyImage, has only its default tag
		return e.pullOne(ctx, n, o.Auth, report)
	}

	slices.Sort(tags)
	for _, name := range tags {
		n, err := reference.ParseNormalizedNamed(name)
		if err != nil {
			return err
		}
		if err := e.pullOne(ctx, n, o.Auth, report); err != nil {
			return err
		}
	}

	return nil
}

func (e *Engine) pullOne(
	ctx context.Context,
	n reference.Named,
	auth *registry.AuthConfig,
	report func(jsonstream.Message),
) error {
	familiar := reference.FamiliarString(n)
	_, pinned := n.(reference.Digested)
	if id, err := e.findImage(n.String()); err == nil && pinned {
		report(jsonstream.Message{Status: "Digest: " + id})
		report(jsonstream.Message{Status: "Status: Image is up to date for " + familiar})
		return nil
	}

	id, err := e.resolveRemote(n, auth)
	if err != nil {
		return err
	}

	tag := id
	if t, ok := n.(reference.Tagged); ok {
		tag = t.Tag()
	}

	report(jsonstream.Message{ID: tag, Status: "Pulling from " + reference.Path(n)})

	e.mu.Lock()
	same := e.local[n.String()] == id
	e.mu.Unlock()
	status := "Image is up to date for "
	if !same {
		layer := shortLayerID(id)
		report(jsonstream.Message{ID: layer, Status: "Pulling fs layer"})
		report(jsonstream.Message{
			ID:       layer,
			Status:   "Downloading",
			Progress: &jsonstream.Progress{Current: 1, Total: 1},
		})
		if err := wait.Sleep(ctx, e.PullTime); err != nil {
			return err
		}

		report(jsonstream.Message{ID: layer, Status: "Download complete"})
		report(jsonstream.Message{ID: layer, Status: "Pull complete"})
		e.mu.Lock()
		e.setImageName(n.String(), id)
		e.mu.Unlock()
		status = "Downloaded newer image for "
	}

	e.ledger.ReportImage(familiar, reference.FamiliarName(n), "pull", nil)
	report(jsonstream.Message{Status: "Digest: " + id})
	report(jsonstream.Message{Status: "Status: " + status + familiar})
	return nil
}

func shortLayerID(id string) string { return fakeDigest("layer of " + id)[7:19] }

// Push implements engine.Registries. A pushed image can be pulled.
func (e *Engine) Push(_ context.Context, ref string, o engine.PushOptions, report func(jsonstream.Message)) error {
	n, err := ledger.ParseImageName(ref)
	if err != nil {
		return err
	}

	if report == nil {
		report = func(jsonstream.Message) {}
	}

	report(jsonstream.Message{Status: "The push refers to repository [" + n.Name() + "]"})
	if e.Authorize != nil {
		if err := e.Authorize(n, o.Auth); err != nil {
			return err
		}
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	names := []string{n.String()}
	if o.AllTags {
		names = nil
		for name := range e.local {
			if r, err := reference.ParseNormalizedNamed(name); err == nil && r.Name() == n.Name() {
				names = append(names, name)
			}
		}

		if len(names) == 0 {
			return ledger.Errorf(errdefs.ErrNotFound,
				"An image does not exist locally with the tag: %s", reference.FamiliarName(n))
		}
	}

	for _, name := range names {
		id, ok := e.local[name]
		if !ok {
			return ledger.Errorf(errdefs.ErrNotFound, "tag does not exist: %s", ledger.FamiliarImage(name))
		}

		status := "Pushed"
		for _, other := range e.remote {
			if other == id {
				status = "Layer already exists"
			}
		}

		e.remote[name] = id
		report(jsonstream.Message{ID: shortLayerID(id), Status: status})
		r, err := reference.ParseNormalizedNamed(name)
		if err != nil {
			return err
		}

		if t, ok := r.(reference.Tagged); ok {
			report(jsonstream.Message{Status: fmt.Sprintf("%s: digest: %s size: 1", t.Tag(), id)})
		}

		e.ledger.ReportImage(reference.FamiliarString(r), reference.FamiliarName(r), "push", nil)
	}

	return nil
}

// Distribution implements engine.Registries.
func (e *Engine) Distribution(
	_ context.Context,
	ref string,
	auth *registry.AuthConfig,
) (*registry.DistributionInspect, error) {
	n, err := ledger.ParseImageName(ref)
	if err != nil {
		return nil, err
	}

	id, err := e.resolveRemote(n, auth)
	if err != nil {
		return nil, err
	}

	return &registry.DistributionInspect{
		Descriptor: ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: digest.Digest(id), Size: 1},
		Platforms:  []ocispec.Platform{imagePlatform},
	}, nil
}

// Resolve implements engine.Registries.
func (e *Engine) Resolve(ctx context.Context, ref string, auth *registry.AuthConfig) (digest.Digest, error) {
	found, err := e.Distribution(ctx, ref, auth)
	if err != nil {
		return "", err
	}
	return found.Descriptor.Digest, nil
}

// Manifests implements engine.Registries.
func (e *Engine) Manifests(ctx context.Context, ref string, auth *registry.AuthConfig) ([]ocispec.Descriptor, error) {
	found, err := e.Distribution(ctx, ref, auth)
	if err != nil {
		return nil, err
	}

	found.Descriptor.Platform = &found.Platforms[0]
	return []ocispec.Descriptor{found.Descriptor}, nil
}

// DeclaredVolumes implements engine.Registries. No image has any.
func (e *Engine) DeclaredVolumes(ctx context.Context, ref string, auth *registry.AuthConfig) ([]string, error) {
	_, err := e.Distribution(ctx, ref, auth)
	return nil, err
}

// Login implements engine.Registries. It accepts every password except "wrong".
func (e *Engine) Login(_ context.Context, auth *registry.AuthConfig) (string, error) {
	if auth.Password == "wrong" {
		return "", ledger.Errorf(errdefs.ErrUnauthenticated,
			"login attempt to https://%s/v2/ failed with status: 401 Unauthorized", auth.ServerAddress)
	}
	return "", nil
}

// Load implements engine.ImageArchives. The archive has one "NAME [ID]" line per image. A missing ID is derived from
// the name.
func (e *Engine) Load(_ context.Context, r io.Reader) ([]string, error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}

	if len(b) == 0 {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid archive: it is empty")
	}

	names := []string{}
	for line := range strings.Lines(string(b)) {
		name, id, _ := strings.Cut(strings.TrimSpace(line), " ")
		n, err := ledger.ParseImageName(name)
		if err != nil {
			return names, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid archive: %s", err)
		}

		if id == "" {
			id = imageID(n)
		}

		e.mu.Lock()
		e.setImageName(n.String(), id)
		e.mu.Unlock()
		names = append(names, reference.FamiliarString(n))
		e.ledger.ReportImage(id, id, "load", nil)
	}

	return names, nil
}

// Save implements engine.ImageArchives.
func (e *Engine) Save(_ context.Context, refs []string, _ []ocispec.Platform, w io.Writer) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	var ids []string
	for _, ref := range refs {
		id, err := e.findImageLocked(ref)
		if err != nil {
			return err
		}

		ids = append(ids, id)
	}

	for i, id := range ids {
		if _, err := fmt.Fprintf(w, "%s %s\n", refs[i], id); err != nil {
			return err
		}

		e.ledger.ReportImage(id, id, "save", nil)
	}

	return nil
}

// Import implements engine.ImageArchives. It only hashes the stream.
func (e *Engine) Import(_ context.Context, r io.Reader, o engine.ImportOptions) (string, error) {
	config, err := dockerfile.Apply(&container.Config{}, o.Changes)
	if err != nil {
		return "", err
	}

	name := ""
	if o.Name != "" {
		n, err := ledger.ParseImageTag(o.Name)
		if err != nil {
			return "", err
		}

		name = n.String()
	}

	b, err := io.ReadAll(r)
	if err != nil {
		return "", err
	}

	id := fmt.Sprintf("sha256:%x", sha256.Sum256(fmt.Append(b, o.Changes, o.Message)))
	if name == "" {
		name = ledger.DanglingPrefix + id
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	meta := e.metaFor(id)
	meta.config = *config
	meta.created = time.Now()
	meta.comment = o.Message
	e.setImageName(name, id)
	if familiar := ledger.FamiliarImage(name); familiar != "" {
		e.ledger.ReportImage(id, familiar, "tag", config.Labels)
	}

	e.ledger.ReportImage(id, id, "import", config.Labels)
	return id, nil
}

// DiskUsage implements engine.Disk. Containers use no space.
func (e *Engine) DiskUsage(ctx context.Context, o engine.DiskUsageOptions) (*system.DiskUsage, error) {
	u := &system.DiskUsage{}
	if o.Containers {
		list, err := e.List(ctx, engine.ListOptions{All: true, Size: true})
		if err != nil {
			return nil, err
		}

		u.ContainerUsage = ledger.ContainerUsage(list)
	}

	if o.Images {
		list, err := e.Images(ctx, engine.ImageListOptions{SharedSize: true})
		if err != nil {
			return nil, err
		}

		u.ImageUsage = ledger.ImageUsage(list, int64(len(list))*imageSize)
	}

	if o.Volumes {
		u.VolumeUsage = e.volumes.Usage(ctx)
	}

	return u, ctx.Err()
}
