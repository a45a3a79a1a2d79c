package images

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// An image is kept by a containerd lease that lists each of its blobs. A lease's ID is a prefix and the image's ID.
const (
	keptPrefix  = "shoal-kept-"
	freshPrefix = "shoal-fresh-"
	// refLabel holds the [engine.ImageContent.Ref] of a kept image.
	refLabel = "shoal/ref"
	// freshTime is how long an image that was built or loaded for the swarm waits for the swarm to keep it.
	freshTime = time.Hour
)

var _ engine.KeptImages = (*Service)(nil)

// DescribeImage implements engine.KeptImages.
func (s *Service) DescribeImage(ctx context.Context, ref string) (*engine.StoredImage, error) {
	ctx = s.withNamespace(ctx)
	root, err := s.findRoot(ctx, ref)
	if err != nil {
		return nil, err
	}

	all, err := s.readVariants(ctx, root, maxIndexDepth-1) // those of nested indexes are left out
	if err != nil {
		return nil, err
	}

	out := &engine.StoredImage{ImageContent: engine.ImageContent{Root: root}}
	for _, v := range all {
		if !v.available || v.attests != "" {
			continue
		}

		manifest := ocispec.Descriptor{MediaType: v.desc.MediaType, Digest: v.desc.Digest, Size: v.desc.Size}
		if v.image.OS != "" {
			manifest.Platform = new(v.platform)
		}
		out.Manifests = append(out.Manifests, manifest)
		out.Sizes = append(out.Sizes, v.size)
		out.Volumes = slices.AppendSeq(out.Volumes, maps.Keys(v.image.Config.Volumes))
	}
	if len(out.Manifests) == 0 {
		return nil, noSuchImage(ref)
	}

	if !strings.Contains(ref, "sha256:") {
		record, _ := s.findRecord(ctx, ref) // it has just been read
		out.TaggedAt = record.UpdatedAt
	}
	if identity := s.pullIdentity(ctx, root.Digest); identity != nil {
		for _, source := range identity.Pull {
			out.Repositories = append(out.Repositories, source.Repository)
		}
	}

	info, _ := s.client.ContentStore().Info(ctx, root.Digest) // it has just been read
	for label := range info.Labels {
		if owner, ok := strings.CutPrefix(label, engine.MadeForLabel("")); ok {
			out.MadeFor = append(out.MadeFor, owner)
		}
	}

	return out, nil
}

// MarkMadeFor adds an owner to an image's [engine.StoredImage.MadeFor].
func (s *Service) MarkMadeFor(ctx context.Context, root digest.Digest, owner string) error {
	label := engine.MadeForLabel(owner)
	info := content.Info{Digest: root, Labels: map[string]string{label: "true"}}
	_, err := s.client.ContentStore().Update(s.withNamespace(ctx), info, "labels."+label)
	return err
}

// findRoot returns the manifest or index that ref names, or that has the digest in it.
func (s *Service) findRoot(ctx context.Context, ref string) (ocispec.Descriptor, error) {
	id, err := digest.Parse(ref[strings.LastIndex(ref, "@")+1:])
	if err != nil {
		img, err := s.findRecord(ctx, ref)
		target := img.Target
		return ocispec.Descriptor{MediaType: target.MediaType, Digest: target.Digest, Size: target.Size}, err
	}

	store := s.client.ContentStore()
	if _, err := store.Info(ctx, id); err != nil && !errdefs.IsNotFound(err) {
		return ocispec.Descriptor{}, err
	}

	text, err := readStoredManifest(ctx, store, id)
	if err != nil {
		return ocispec.Descriptor{}, noSuchImage(ref) // it is missing, or a large layer
	}

	mediaType, err := detectMediaType(text)
	if err != nil {
		return ocispec.Descriptor{}, noSuchImage(ref) // a layer or a config
	}

	return ocispec.Descriptor{MediaType: mediaType, Digest: id, Size: int64(len(text))}, nil
}

// KeepImage implements engine.KeptImages.
func (s *Service) KeepImage(ctx context.Context, img engine.ImageContent, fetch engine.FetchFunc) error {
	ctx = s.withNamespace(ctx)
	if fetch == nil {
		if _, err := s.listStoredBlobs(ctx, img); err != nil {
			return err
		}
	}

	id := keptPrefix + img.Root.Digest.String()
	labels := leases.WithLabels(map[string]string{refLabel: img.Ref})
	_, err := s.client.LeasesService().Create(ctx, leases.WithID(id), labels)
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return err
	}

	if err := s.leaseWhole(leases.WithLease(ctx, id), img, fetch); err != nil {
		return err
	}
	return s.nameIfDangling(ctx, img)
}

// nameIfDangling gives a dangling image its Ref, by which the disk cleanup knows that it is the swarm's to keep.
func (s *Service) nameIfDangling(ctx context.Context, img engine.ImageContent) error {
	s.namesMu.Lock()
	defer s.namesMu.Unlock()

	_, err := s.records.Get(ctx, ledger.DanglingPrefix+img.Root.Digest.String())
	if errdefs.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.setName(ctx, img.Ref, img.Root, "")
}

// leaseWhole adds every blob of an image to the lease in ctx, and calls fetch, which may be nil, for missing ones.
func (s *Service) leaseWhole(ctx context.Context, img engine.ImageContent, fetch engine.FetchFunc) error {
	defer s.noteFetch(ctx, img.Root.Digest)()

	if len(img.Index) > 0 {
		ingest := "shoal-index-" + ledger.NewID()
		err := content.WriteBlob(ctx, s.client.ContentStore(), ingest, bytes.NewReader(img.Index), img.Root)
		if err != nil {
			return fmt.Errorf("store the index of %s: %w", img.Ref, err)
		}
	}

	err := s.leaseStored(ctx, img)
	if errdefs.IsNotFound(err) && fetch != nil {
		if err := fetch(ctx, img); err != nil {
			return err
		}

		s.cache.invalidate(img.Root.Digest)
		err = s.leaseStored(ctx, img)
	}
	if err != nil || len(img.Index) == 0 {
		return err
	}

	// A name that the index gets later must protect the manifests too.
	store := s.client.ContentStore()
	_, err = c8dimages.SetChildrenLabels(store, c8dimages.ChildrenHandler(store))(ctx, img.Root)
	return err
}

// leaseStored adds the stored blobs of an image to the lease in ctx, and returns NotFound unless they are all.
func (s *Service) leaseStored(ctx context.Context, img engine.ImageContent) error {
	blobs, _ := s.listStoredBlobs(ctx, img) // the second call reports the error
	if err := s.leaseContent(ctx, blobs...); err != nil {
		return err
	}

	// The collector may have been faster, and a pull may have added some.
	again, err := s.listStoredBlobs(ctx, img)
	if err == nil && len(again) > len(blobs) {
		return s.leaseStored(ctx, img)
	}
	return err
}

// listStoredBlobs returns the blobs of an image that are in the content store, and NotFound unless they are all.
func (s *Service) listStoredBlobs(ctx context.Context, img engine.ImageContent) ([]ocispec.Descriptor, error) {
	var blobs []ocispec.Descriptor
	_, missing := s.client.ContentStore().Info(ctx, img.Root.Digest)
	if missing == nil {
		blobs = append(blobs, img.Root)
	} else if len(img.Index) > 0 && errdefs.IsNotFound(missing) {
		missing = nil // it can be written
	}

	for _, m := range img.Manifests {
		v, err := s.readManifest(ctx, m)
		if err != nil {
			return blobs, err
		}

		blobs = append(blobs, v.blobs...)
		if !v.available {
			missing = noSuchImage(img.Ref)
		}
	}

	return blobs, missing
}

// KeptImageIDs implements engine.KeptImages.
func (s *Service) KeptImageIDs(ctx context.Context) (ids []string, err error) {
	all, err := s.client.LeasesService().List(s.withNamespace(ctx))
	for _, l := range all {
		if id, ok := strings.CutPrefix(l.ID, keptPrefix); ok {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// ReleaseImage implements engine.KeptImages.
func (s *Service) ReleaseImage(ctx context.Context, id string) error {
	err := s.client.LeasesService().Delete(s.withNamespace(ctx), leases.Lease{ID: keptPrefix + id})
	if errdefs.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	return s.CollectGarbage(ctx)
}

// AdoptImage implements engine.KeptImages.
func (s *Service) AdoptImage(ctx context.Context, id string) error {
	ctx = s.withNamespace(ctx)
	found, err := s.client.LeasesService().List(ctx, fmt.Sprintf("id==%q", keptPrefix+id))
	if err != nil || len(found) == 0 {
		return err
	}

	stored, err := s.DescribeImage(ctx, id)
	if err == nil {
		s.namesMu.Lock()
		err = s.setName(ctx, engine.TagForDigest(found[0].Labels[refLabel]), stored.Root, "tag")
		s.namesMu.Unlock()
	}
	if err != nil && !errdefs.IsNotFound(err) { // a fragment is of no use
		return err
	}

	return s.ReleaseImage(ctx, id)
}

// SaveContent implements engine.KeptImages.
func (s *Service) SaveContent(
	ctx context.Context,
	all []engine.ImageContent,
	fetch engine.FetchFunc,
	w io.Writer,
) error {
	ctx, release, err := s.client.WithLease(s.withNamespace(ctx))
	if err != nil {
		return err
	}
	defer func() { _ = release(context.WithoutCancel(ctx)) }() // if this fails, the lease expires

	opts := []archive.ExportOpt{
		archive.WithSkipMissing(s.client.ContentStore()),
		archive.WithSkipDockerManifest(),
		archive.WithPlatform(platforms.All),
	}
	for _, img := range all {
		if err := s.leaseWhole(ctx, img, fetch); err != nil {
			return err
		}

		opts = append(opts, archive.WithManifest(img.Root, engine.TagForDigest(img.Ref)))
	}

	return s.client.Export(ctx, w, opts...)
}

// leaseFresh protects an image that has got a name in the swarm's repository for [freshTime].
func (s *Service) leaseFresh(ctx context.Context, name string, root ocispec.Descriptor) error {
	if !strings.HasPrefix(name, engine.SwarmHost+"/") {
		return nil
	}

	lease := leases.Lease{ID: freshPrefix + root.Digest.String()}
	manager := s.client.LeasesService()
	if err := manager.Delete(ctx, lease); err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	if _, err := manager.Create(ctx, leases.WithID(lease.ID), leases.WithExpiration(freshTime)); err != nil {
		return err
	}

	return s.leaseContent(leases.WithLease(ctx, lease.ID), root)
}

// checkNotKept returns Conflict if a kept image has one of the manifests. Leases do not stop an outright deletion.
func (s *Service) checkNotKept(ctx context.Context, id digest.Digest, manifests map[digest.Digest]bool) error {
	kept, err := s.KeptImageIDs(ctx)
	if err != nil {
		return err
	}

	for _, keptID := range kept {
		blobs, err := s.client.LeasesService().ListResources(ctx, leases.Lease{ID: keptPrefix + keptID})
		if err != nil && !errdefs.IsNotFound(err) {
			return err
		}
		if slices.ContainsFunc(blobs, func(r leases.Resource) bool { return manifests[digest.Digest(r.ID)] }) {
			return inUseError(id, "the swarm")
		}
	}

	return nil
}
