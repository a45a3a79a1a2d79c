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
func (s *Service) TagImage(ctx context.Context, ref, name string) error {
	ctx = s.withNamespace(ctx)
	tag, err := ledger.ParseImageTag(name)
	if err != nil {
		return err
	}

	s.namesMu.Lock()
	defer s.namesMu.Unlock()

	img, err := s.findRecord(ctx, ref)
	if err != nil {
		return err
	}

	return s.setName(ctx, tag.String(), img.Target, "tag")
}

// setName points name, which may be a dangling name, at target. It publishes action as an event unless that is empty.
// An image that loses its last name this way is kept as dangling. The caller holds namesMu.
func (s *Service) setName(ctx context.Context, name string, target ocispec.Descriptor, action string) error {
	old, err := s.records.Get(ctx, name)
	if err != nil && !errdefs.IsNotFound(err) {
		return err
	}

	if err == nil && old.Target.Digest != target.Digest {
		if err := s.keepAsDangling(ctx, old); err != nil {
			return err
		}
	}

	if old.Target.Digest != target.Digest {
		if err := s.putImage(ctx, name, target); err != nil {
			return fmt.Errorf("name image %s: %w", target.Digest, err)
		}
	}

	if strings.HasPrefix(name, ledger.DanglingPrefix) {
		return nil
	}

	id := target.Digest.String()
	if action != "" {
		s.ledger.ReportImage(id, ledger.FamiliarImage(name), action, s.imageLabels(ctx, target))
	}

	return s.deleteName(ctx, ledger.DanglingPrefix+id)
}

func (s *Service) putImage(ctx context.Context, name string, target ocispec.Descriptor) error {
	img := c8dimages.Image{Name: name, Target: target, CreatedAt: time.Now().UTC()}
	_, err := s.records.Create(ctx, img)
	if errdefs.IsAlreadyExists(err) {
		_, err = s.records.Update(ctx, img, "target")
	}
	return err
}

// keepAsDangling gives img a dangling name if it is about to lose its only name.
func (s *Service) keepAsDangling(ctx context.Context, img c8dimages.Image) error {
	group, err := s.findGroup(ctx, img)
	if errdefs.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if len(group.names) > 1 || strings.HasPrefix(img.Name, ledger.DanglingPrefix) {
		return nil
	}

	return s.putImage(ctx, ledger.DanglingPrefix+img.Target.Digest.String(), img.Target)
}

func (s *Service) deleteName(ctx context.Context, name string) error {
	if err := s.records.Delete(ctx, name); err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	return nil
}

// imageLabels returns an image's labels for events, or nil if its config cannot be read.
func (s *Service) imageLabels(ctx context.Context, target ocispec.Descriptor) map[string]string {
	info, err := s.defaultVariant(ctx, target)
	if err != nil {
		return nil
	}
	return info.image.Config.Labels
}

// TagBuilt names an image that the builder has stored. As with a pull, the image that had the name is kept.
func (s *Service) TagBuilt(ctx context.Context, name string, target ocispec.Descriptor) error {
	if !strings.HasPrefix(name, ledger.DanglingPrefix) {
		ref, err := ledger.ParseImageTag(name)
		if err != nil {
			return err
		}

		name = ref.String()
	}

	target = ocispec.Descriptor{MediaType: target.MediaType, Digest: target.Digest, Size: target.Size}
	s.cache.invalidate(target.Digest)

	s.namesMu.Lock()
	defer s.namesMu.Unlock()

	ctx = s.withNamespace(ctx)
	if _, err := s.findGroup(ctx, c8dimages.Image{Target: target}); errdefs.IsNotFound(err) {
		s.ledger.ReportImage(target.Digest.String(), target.Digest.String(), "create", s.imageLabels(ctx, target))
	}

	if err := s.leaseFresh(ctx, name, target); err != nil {
		return err
	}

	return s.setName(ctx, name, target, "tag")
}
