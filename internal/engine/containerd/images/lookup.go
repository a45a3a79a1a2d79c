package images

import (
	"context"
	"regexp"
	"strings"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/ledger"
)

var hexID = regexp.MustCompile(`^(sha256:)?[0-9a-f]{1,64}$`)

// findVariant returns the record that ref names and its variant for a platform; see selectVariant.
func (s *Service) findVariant(
	ctx context.Context,
	ref string,
	want *ocispec.Platform,
) (c8dimages.Image, *variant, error) {
	img, err := s.findRecord(ctx, ref)
	if err != nil {
		return img, nil, err
	}

	info, err := s.platformVariant(ctx, displayName(img, ref), img.Target, want)
	return img, info, err
}

// displayName returns the familiar name of an image, or ref if it is dangling.
func displayName(img c8dimages.Image, ref string) string {
	n, err := reference.ParseNormalizedNamed(img.Name)
	if err == nil && !strings.HasPrefix(img.Name, ledger.DanglingPrefix) {
		return reference.FamiliarString(n)
	}
	return ref
}

// findRecord returns the containerd record for a name, a digest reference, an ID or an ID prefix.
func (s *Service) findRecord(ctx context.Context, ref string) (c8dimages.Image, error) {
	if ref == "" {
		return c8dimages.Image{}, ledger.Errorf(errdefs.ErrInvalidArgument, "no image specified")
	}

	display := ref
	if named, err := ledger.ParseImageName(ref); err == nil && !strings.HasPrefix(ref, "sha256:") {
		if img, err := s.records.Get(ctx, named.String()); !errdefs.IsNotFound(err) {
			return img, err
		}

		display = reference.FamiliarString(named)
		if d, ok := named.(reference.Digested); ok {
			// The content may have been pulled under another name of the same repository.
			return s.findUnique(ctx, display, func(i c8dimages.Image) bool {
				n, err := reference.ParseNormalizedNamed(i.Name)
				return err == nil && n.Name() == named.Name() && i.Target.Digest == d.Digest()
			})
		}
	} else if err != nil && !hexID.MatchString(ref) {
		return c8dimages.Image{}, err
	}

	if hexID.MatchString(ref) {
		prefix := "sha256:" + strings.TrimPrefix(ref, "sha256:")
		return s.findUnique(ctx, display, func(i c8dimages.Image) bool {
			return strings.HasPrefix(i.Target.Digest.String(), prefix)
		})
	}

	return c8dimages.Image{}, noSuchImage(display)
}

func noSuchImage(ref string) error {
	return ledger.Errorf(errdefs.ErrNotFound, "No such image: %s", ref)
}

// findUnique returns a matching record. All matches must belong to the same image. ref is used in errors.
func (s *Service) findUnique(
	ctx context.Context,
	ref string,
	matches func(c8dimages.Image) bool,
) (c8dimages.Image, error) {
	list, err := s.records.List(ctx)
	if err != nil {
		return c8dimages.Image{}, err
	}

	var found *c8dimages.Image
	for i := range list {
		if !matches(list[i]) {
			continue
		}
		if found != nil && found.Target.Digest != list[i].Target.Digest {
			return c8dimages.Image{}, ledger.Errorf(errdefs.ErrInvalidArgument, "image ID prefix %q is ambiguous", ref)
		}

		found = &list[i]
	}

	if found == nil {
		return c8dimages.Image{}, noSuchImage(ref)
	}

	return *found, nil
}
