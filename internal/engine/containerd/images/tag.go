package images

import (
	"context"
	"fmt"
	"strings"
	"time"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/ledger"
)

// TagImage implements engine.LocalImages.
func (e *Service) TagImage(ctx context.Context, ref, name string) error {
	ctx = e.scope(ctx)
	tag, err := ledger.ParseImageTag(name)
	if err != nil {
		return err
	}

	e.namesMu.Lock()
	defer e.namesMu.Unlock()
	img, err := e.lookUp(ctx, ref)
	if err != nil {
		return err
	}

	return e.name(ctx, tag.String(), img.Target, "tag")
}

// name gives a target a name, which may be that of one without a name, and reports it as an event if action is not
// empty. What had that name before stays, without it. The caller holds namesMu.
func (e *Service) name(ctx context.Context, name string, target ocispec.Descriptor, action string) error {
	old, err := e.records.Get(ctx, name)
	if err != nil && !errdefs.IsNotFound(err) {
		return err
	}

	if err == nil && old.Target.Digest != target.Digest {
		if err := e.keep(ctx, old); err != nil {
			return err
		}
	}

	if old.Target.Digest != target.Digest {
		if err := e.putImage(ctx, name, target); err != nil {
			return fmt.Errorf("name image %s: %w", target.Digest, err)
		}
	}

	if strings.HasPrefix(name, ledger.Dangling) {
		return nil
	}

	id := target.Digest.String()
	if action != "" {
		e.ledger.ReportImage(id, ledger.FamiliarImage(name), action, e.labels(ctx, target))
	}

	return e.dropName(ctx, ledger.Dangling+id)
}

func (e *Service) putImage(ctx context.Context, name string, target ocispec.Descriptor) error {
	img := c8dimages.Image{Name: name, Target: target, CreatedAt: time.Now().UTC()}
	_, err := e.records.Create(ctx, img)
	if errdefs.IsAlreadyExists(err) {
		_, err = e.records.Update(ctx, img, "target")
	}
	return err
}

// keep names an image that is about to lose its last name by its ID.
func (e *Service) keep(ctx context.Context, img c8dimages.Image) error {
	n, err := e.namesOf(ctx, img)
	if err != nil || len(n.names) > 1 || strings.HasPrefix(img.Name, ledger.Dangling) {
		if errdefs.IsNotFound(err) {
			return nil
		}
		return err
	}
	return e.putImage(ctx, ledger.Dangling+img.Target.Digest.String(), img.Target)
}

func (e *Service) dropName(ctx context.Context, name string) error {
	if err := e.records.Delete(ctx, name); err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	return nil
}

// labels are those of an image's configuration, for events; none if it cannot be read.
func (e *Service) labels(ctx context.Context, target ocispec.Descriptor) map[string]string {
	info, err := e.info(ctx, target)
	if err != nil {
		return nil
	}
	return info.image.Config.Labels
}

// TagBuilt names an image that was built as a pull does.
func (e *Service) TagBuilt(ctx context.Context, name string, target ocispec.Descriptor) error {
	if !strings.HasPrefix(name, ledger.Dangling) {
		ref, err := ledger.ParseImageTag(name)
		if err != nil {
			return err
		}

		name = ref.String()
	}

	target = ocispec.Descriptor{MediaType: target.MediaType, Digest: target.Digest, Size: target.Size}
	e.known.forget(target.Digest)
	e.namesMu.Lock()
	defer e.namesMu.Unlock()
	return e.name(e.scope(ctx), name, target, "tag")
}
