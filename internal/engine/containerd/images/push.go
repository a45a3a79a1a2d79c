package images

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Push implements engine.Registries.
func (s *Service) Push(ctx context.Context, ref string, o engine.PushOptions, report func(jsonstream.Message)) error {
	ctx = s.withNamespace(ctx)
	name, err := ledger.ParseImageName(ref)
	if err != nil {
		return err
	}

	if report == nil {
		report = func(jsonstream.Message) {}
	}

	report(jsonstream.Message{Status: "The push refers to repository [" + name.Name() + "]"})
	if !o.AllTags {
		return s.pushImage(ctx, name, &o, report)
	}

	list, err := s.records.List(ctx)
	if err != nil {
		return err
	}

	found := false
	for _, record := range list {
		n, err := reference.ParseNormalizedNamed(record.Name)
		if err != nil || n.Name() != name.Name() || strings.HasPrefix(record.Name, ledger.DanglingPrefix) {
			continue
		}

		found = true
		if err := s.pushImage(ctx, n, &o, report); err != nil {
			return err
		}
	}

	if !found {
		return ledger.Errorf(errdefs.ErrNotFound,
			"An image does not exist locally with the tag: %s", reference.FamiliarName(name))
	}

	return nil
}

func (s *Service) pushImage(
	ctx context.Context,
	name reference.Named,
	o *engine.PushOptions,
	report func(jsonstream.Message),
) error {
	ctx, release, err := s.client.WithLease(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = release(context.WithoutCancel(ctx)) }() // if this fails, the lease expires

	img, err := s.records.Get(ctx, name.String())
	if errdefs.IsNotFound(err) {
		return ledger.Errorf(errdefs.ErrNotFound, "tag does not exist: %s", reference.FamiliarString(name))
	}
	if err != nil {
		return err
	}

	target, err := s.pushTarget(ctx, img, o.Platform)
	if err != nil {
		return err
	}
	if err := s.leaseContent(ctx, target); err != nil {
		return err
	}

	tracker := docker.NewInMemoryTracker()
	resolver := s.registries.resolver(o.Auth, tracker)
	// Add the digest, so that the tag goes on this manifest only, not on its children.
	pushRef := name.String()
	if _, ok := name.(reference.Digested); !ok {
		pushRef += "@" + target.Digest.String()
	}

	pusher, err := resolver.Pusher(ctx, pushRef)
	if err != nil {
		return pushError(name, err)
	}

	p := &pushProgress{tracker: tracker, report: report}
	watchCtx, stop := context.WithCancel(ctx)
	watchDone := make(chan struct{})
	go func() { defer close(watchDone); p.watch(watchCtx) }()

	err = remotes.PushContent(ctx, pusher, target, s.client.ContentStore(), nil, platforms.All, p.trackLayers)
	stop()
	<-watchDone
	p.reportChanges(ctx)
	if err != nil {
		return pushError(name, err)
	}

	if target.Digest != img.Target.Digest && o.Platform == nil {
		report(jsonstream.Message{Aux: manifestInsteadOfIndexNote(img.Target, target)})
	}

	s.recordSource(ctx, name, target)
	if t, ok := name.(reference.Tagged); ok {
		report(jsonstream.Message{Status: fmt.Sprintf("%s: digest: %s size: %d", t.Tag(), target.Digest, target.Size)})
	}

	labels := s.imageLabels(ctx, img.Target)
	s.ledger.ReportImage(reference.FamiliarString(name), reference.FamiliarName(name), "push", labels)
	return nil
}

// pushTarget returns the descriptor to push: the whole image if it is complete and no platform is requested,
// otherwise one platform's manifest.
func (s *Service) pushTarget(
	ctx context.Context,
	img c8dimages.Image,
	want *ocispec.Platform,
) (ocispec.Descriptor, error) {
	all, err := s.variants(ctx, img.Target)
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	if want == nil && !slices.ContainsFunc(all, func(v *variant) bool { return !v.available }) {
		return img.Target, nil
	}

	info, err := s.platformVariant(ctx, displayName(img, img.Name), img.Target, want)
	if err != nil {
		return ocispec.Descriptor{}, err
	}

	available := 0
	for _, v := range all {
		if v.available && v.attests == "" {
			available++
		}
	}

	if want == nil && available > 1 && !platforms.Default().Match(info.platform) {
		return ocispec.Descriptor{}, ledger.Errorf(errdefs.ErrConflict,
			"multiple matching manifests found but no specific platform requested")
	}

	return info.desc, nil
}

// leaseContent adds blobs to the lease of ctx, which protects them and their children from garbage collection.
func (s *Service) leaseContent(ctx context.Context, blobs ...ocispec.Descriptor) error {
	id, ok := leases.FromContext(ctx)
	if !ok || len(blobs) == 0 {
		return nil
	}

	return s.transact(ctx, func(ctx context.Context) error {
		for _, b := range blobs {
			resource := leases.Resource{ID: b.Digest.String(), Type: "content"}
			if err := s.client.LeasesService().AddResource(ctx, leases.Lease{ID: id}, resource); err != nil {
				return err
			}
		}
		return nil
	})
}

// recordSource labels pushed blobs with their repository, so that a later push to the same registry can mount them
// instead of uploading.
func (s *Service) recordSource(ctx context.Context, name reference.Named, target ocispec.Descriptor) {
	store := s.client.ContentStore()
	addLabel, err := docker.AppendDistributionSourceLabel(store, name.String())
	if err == nil {
		err = c8dimages.Dispatch(ctx, c8dimages.Handlers(addLabel, c8dimages.ChildrenHandler(store)), nil, target)
	}
	if err != nil {
		s.log.Debug("cannot record where an image was pushed", "image", name.String(), "error", err)
	}
}

// manifestInsteadOfIndexNote returns Docker's aux message for a push of only one platform of an index.
func manifestInsteadOfIndexNote(index, manifest ocispec.Descriptor) *json.RawMessage {
	b, err := json.Marshal(struct {
		Instead  bool               `json:"manifestPushedInsteadOfIndex"`
		Index    ocispec.Descriptor `json:"originalIndex"`
		Manifest ocispec.Descriptor `json:"selectedManifest"`
	}{true, index, manifest})
	if err != nil {
		return nil
	}

	raw := json.RawMessage(b)
	return &raw
}
