package images

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/image"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/ledger"
)

// RemoveImage implements engine.LocalImages.
func (s *Service) RemoveImage(ctx context.Context, ref string, force bool) ([]image.DeleteResponse, error) {
	ctx = s.withNamespace(ctx)
	out, last, err := s.removeNames(ctx, ref, force)
	if err == nil && last {
		err = s.CollectGarbage(ctx)
	}
	return out, err
}

// removeNames deletes the names that ref selects. last reports whether the image itself is gone, leaving garbage to
// collect.
func (s *Service) removeNames(
	ctx context.Context,
	ref string,
	force bool,
) (out []image.DeleteResponse, last bool, err error) {
	s.namesMu.Lock()
	defer s.namesMu.Unlock()

	img, err := s.findRecord(ctx, ref)
	if err != nil {
		return nil, false, err
	}

	group, err := s.findGroup(ctx, img)
	if err != nil {
		return nil, false, err
	}

	id := img.Target.Digest
	users := s.ledger.ContainersByImage()[id.String()]
	plan, err := ledger.PlanRemoval(ref, id.String(), !isID(id, ref), group.names, users, force)
	if err != nil {
		return nil, false, err
	}
	if plan.Last && s.acquired[id] > 0 {
		return nil, false, inUseError(id, "a container that is being created")
	}

	ctx = context.WithoutCancel(ctx) // do not stop halfway
	if plan.Keep {
		if err := s.putImage(ctx, ledger.DanglingPrefix+id.String(), group.target); err != nil {
			return nil, false, err
		}
	}

	out = []image.DeleteResponse{}
	for _, name := range plan.Drop {
		if plan.Keep && strings.HasPrefix(name, ledger.DanglingPrefix) {
			continue
		}
		if err := s.untag(ctx, c8dimages.Image{Name: name, Target: img.Target}, &out); err != nil {
			return out, false, err
		}
	}

	if !plan.Last || plan.Keep {
		return out, false, nil
	}

	s.releaseLayers(ctx, group.target)
	s.cache.invalidate(id)
	s.ledger.ReportImage(id.String(), id.String(), "delete", nil)
	return append(out, image.DeleteResponse{Deleted: id.String()}), true, nil
}

// releaseLayers gives up the unpacked layers of an image that has lost its last name. If the node keeps its blobs for
// the swarm, its config would go on referring to them. Another image with the same config is unpacked again when a
// container needs it. A failure only frees less.
func (s *Service) releaseLayers(ctx context.Context, target ocispec.Descriptor) {
	if kept, _ := s.KeptImageIDs(ctx); !slices.Contains(kept, target.Digest.String()) {
		return
	}

	const field = "labels.containerd.io/gc.ref.snapshot." + Snapshotter
	variants, _ := s.variants(ctx, target)
	for _, v := range variants {
		for _, blob := range v.blobs {
			if c8dimages.IsConfigType(blob.MediaType) {
				_, _ = s.client.ContentStore().Update(ctx, content.Info{Digest: blob.Digest}, field)
			}
		}
	}
}

// RemovePlatforms implements engine.LocalImages.
func (s *Service) RemovePlatforms(
	ctx context.Context,
	ref string,
	want []ocispec.Platform,
) ([]image.DeleteResponse, error) {
	ctx = s.withNamespace(ctx)
	out, whole, err := s.removeManifests(ctx, ref, want)
	if err != nil {
		return out, err
	}
	if whole {
		return s.RemoveImage(ctx, ref, true)
	}

	return out, s.CollectGarbage(ctx)
}

// removeManifests deletes the manifests of the wanted platforms. It leaves their layers, which other images may
// share, to the garbage collector. If no platform would remain, it deletes nothing and reports whole.
func (s *Service) removeManifests(
	ctx context.Context,
	ref string,
	want []ocispec.Platform,
) (out []image.DeleteResponse, whole bool, err error) {
	s.namesMu.Lock()
	defer s.namesMu.Unlock()

	img, err := s.findRecord(ctx, ref)
	if err != nil {
		return nil, false, err
	}

	selected := map[digest.Digest]bool{}
	for i := range want {
		v, err := s.platformVariant(ctx, displayName(img, ref), img.Target, &want[i])
		if err != nil {
			return nil, false, err
		}

		selected[v.desc.Digest] = true
	}

	all, err := s.variants(ctx, img.Target)
	if err != nil {
		return nil, false, err
	}

	remains := func(v *variant) bool { return v.available && v.attests == "" && !selected[v.desc.Digest] }
	if !slices.ContainsFunc(all, remains) {
		return nil, true, nil
	}
	if err := s.checkManifestsUnused(img.Target.Digest, selected); err != nil {
		return nil, false, err
	}
	if err := s.checkNotKept(ctx, img.Target.Digest, selected); err != nil {
		return nil, false, err
	}

	defer s.cache.invalidateAll() // other indexes may list the same manifests
	for _, d := range slices.Sorted(maps.Keys(selected)) {
		if err := s.client.ContentStore().Delete(ctx, d); err != nil {
			return out, false, err
		}

		out = append(out, image.DeleteResponse{Deleted: d.String()})
	}

	return out, false, nil
}

// checkManifestsUnused returns Conflict if a container runs one of an image's manifests or may be about to. The caller
// holds namesMu.
func (s *Service) checkManifestsUnused(id digest.Digest, manifests map[digest.Digest]bool) error {
	if s.acquired[id] > 0 {
		return inUseError(id, "a container that is being created")
	}

	for _, c := range s.ledger.All() {
		if c.Running() && c.Manifest != nil && manifests[c.Manifest.Digest] {
			return inUseError(id, "running container "+c.ID[:12])
		}
	}

	return nil
}

func inUseError(id digest.Digest, user string) error {
	return ledger.Errorf(errdefs.ErrConflict,
		"conflict: unable to delete %s (cannot be forced) - image is being used by %s", id.Encoded()[:12], user)
}

// isID reports whether ref is the image's ID or a prefix of it, rather than a name.
func isID(id digest.Digest, ref string) bool {
	return hexID.MatchString(ref) && strings.HasPrefix(id.Encoded(), strings.TrimPrefix(ref, "sha256:"))
}

// untag removes one name and, unless it is a dangling name, appends it to out.
func (s *Service) untag(ctx context.Context, img c8dimages.Image, out *[]image.DeleteResponse) error {
	if err := s.deleteName(ctx, img.Name); err != nil {
		return err
	}

	if display := ledger.FamiliarImage(img.Name); display != "" {
		s.ledger.ReportImage(img.Target.Digest.String(), display, "untag", nil)
		*out = append(*out, image.DeleteResponse{Untagged: display})
	}
	return nil
}

// PruneImages implements engine.LocalImages.
func (s *Service) PruneImages(ctx context.Context, filters map[string][]string) (*image.PruneReport, error) {
	ctx = s.withNamespace(ctx)
	danglingOnly, matches, err := ledger.ImagePruneFilter(filters, time.Now())
	if err != nil {
		return nil, err
	}
	if !s.pruneMu.TryLock() {
		return nil, ledger.Errorf(errdefs.ErrConflict, "a prune operation is already running")
	}
	defer s.pruneMu.Unlock()

	r := &image.PruneReport{ImagesDeleted: []image.DeleteResponse{}}
	before := storageSizes{}
	if err := s.pruneNames(ctx, danglingOnly, matches, r, before); err != nil {
		return r, err
	}
	if err := s.CollectGarbage(ctx); err != nil {
		return r, err
	}

	r.SpaceReclaimed, err = s.freedBytes(ctx, before)
	if err != nil {
		return r, err
	}

	s.ledger.ReportImagePrune(r.SpaceReclaimed)
	return r, nil
}

// pruneNames deletes the names of prunable images. It lists them in r and adds their content to before.
func (s *Service) pruneNames(
	ctx context.Context,
	danglingOnly bool,
	matches func(ledger.ImageFacts) bool,
	r *image.PruneReport,
	before storageSizes,
) error {
	s.namesMu.Lock()
	defer s.namesMu.Unlock()

	all, err := s.groupByID(ctx)
	if err != nil {
		return err
	}

	var names []ledger.ImageName
	prunable := map[string]bool{}
	for id, n := range all {
		info, err := s.defaultVariant(ctx, n.target)
		if err != nil {
			info = &variant{}
		}

		prunable[id.String()] = s.acquired[id] == 0 && matches(n.facts(info))
		for _, name := range n.names {
			names = append(names, ledger.ImageName{Name: name, ID: id.String()})
		}
	}

	drop := ledger.PlanPrune(names, s.ledger.ContainersByImage(), danglingOnly, func(n ledger.ImageName) bool {
		return prunable[n.ID]
	})

	namesLeft := map[digest.Digest]int{}
	for id, n := range all {
		namesLeft[id] = len(n.names)
	}

	for _, d := range drop {
		if err := ctx.Err(); err != nil {
			return err
		}

		id := digest.Digest(d.ID)
		variants, err := s.variants(ctx, all[id].target)
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}

		before.add(all[id].target, variants)
		if err := s.untag(ctx, c8dimages.Image{Name: d.Name, Target: all[id].target}, &r.ImagesDeleted); err != nil {
			return err
		}

		namesLeft[id]--
		if namesLeft[id] == 0 {
			s.releaseLayers(ctx, all[id].target)
			s.cache.invalidate(id)
			s.ledger.ReportImage(d.ID, d.ID, "delete", nil)
			r.ImagesDeleted = append(r.ImagesDeleted, image.DeleteResponse{Deleted: d.ID})
		}
	}

	return nil
}

// storageSizes holds sizes in bytes. A blob's key is its digest; a snapshot's is "/" plus its chain ID.
type storageSizes map[string]int64

func (sizes storageSizes) add(target ocispec.Descriptor, variants []*variant) {
	sizes[target.Digest.String()] = target.Size
	for _, v := range variants {
		for _, b := range v.blobs {
			sizes[b.Digest.String()] = b.Size
		}
	}

	for chain, size := range snapshotSizes(variants) {
		sizes["/"+chain] = size
	}
}

// freedBytes returns the total size of the entries of before that no longer exist.
func (s *Service) freedBytes(ctx context.Context, before storageSizes) (sum uint64, err error) {
	for key := range maps.Keys(before) {
		var err error
		if chain, ok := strings.CutPrefix(key, "/"); ok {
			_, err = s.snapshots.Stat(ctx, chain)
		} else {
			_, err = s.client.ContentStore().Info(ctx, digest.Digest(key))
		}

		if errdefs.IsNotFound(err) {
			sum += uint64(before[key])
		} else if err != nil {
			return sum, fmt.Errorf("measure freed disk space: %w", err)
		}
	}

	return sum, nil
}

// CollectGarbage frees unreferenced blobs and snapshots, and waits until that is done. It triggers containerd's
// collector by deleting an empty lease.
func (s *Service) CollectGarbage(ctx context.Context) error {
	ctx = s.withNamespace(ctx)
	ls := s.client.LeasesService()
	l, err := ls.Create(ctx, leases.WithRandomID(), leases.WithExpiration(time.Minute))
	if err != nil {
		return err
	}
	return ls.Delete(ctx, l, leases.SynchronousDelete)
}
