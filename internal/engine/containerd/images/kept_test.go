package images

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/images/archive"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// loadToKeep loads an image of its own under a tag, and describes it as one of the swarm's.
func (fx *fixture) loadToKeep(t *testing.T, tag string) engine.ImageContent {
	t.Helper()
	img, err := testImage(t.Name() + tag)
	noError(t, err)
	_, err = fx.service.Load(t.Context(), dockerArchive(tag, img))
	noError(t, err)

	stored, err := fx.service.DescribeImage(t.Context(), tag)
	noError(t, err)
	stored.Ref = "swarm.alt/kept@" + stored.Root.Digest.String()
	return stored.ImageContent
}

// wantBlobs checks whether an image is whole after a collection.
func (fx *fixture) wantBlobs(t *testing.T, img engine.ImageContent, want bool) {
	t.Helper()
	noError(t, fx.service.CollectGarbage(t.Context()))
	if _, err := fx.service.DescribeImage(t.Context(), img.Ref); (err == nil) != want {
		t.Fatalf("want the image stored: %t; got %v", want, err)
	}
}

func TestAKeptImageOutlastsItsNames(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := t.Context(), fx.service
	img := fx.loadToKeep(t, "kept:1")
	id := img.Root.Digest.String()

	noError(t, s.KeepImage(ctx, img, nil))
	_, err := s.RemoveImage(ctx, id, true)
	noError(t, err)
	fx.wantBlobs(t, img, true)

	var saved bytes.Buffer
	noError(t, s.SaveContent(ctx, []engine.ImageContent{img}, nil, &saved))
	noError(t, s.ReleaseImage(ctx, id))
	fx.wantBlobs(t, img, false)

	if err := s.KeepImage(ctx, img, nil); !errdefs.IsNotFound(err) {
		t.Errorf("keeping what is not there: got %v", err)
	}
	if ids, _ := s.KeptImageIDs(ctx); slices.Contains(ids, id) {
		t.Error("an image that was only sought is kept")
	}

	refused := errors.New("no source")
	refuse := func(context.Context, engine.ImageContent) error { return refused }
	if err := s.KeepImage(ctx, img, refuse); !errors.Is(err, refused) {
		t.Errorf("got %v, want the error of the fetch", err)
	}
	noError(t, s.AdoptImage(ctx, id)) // there is nothing to adopt

	// What is loaded under the swarm's name waits for the swarm.
	tag := "swarm.alt/kept:" + img.Root.Digest.Encoded()[:12]
	if names, err := s.Load(ctx, &saved); err != nil || !slices.Equal(names, []string{tag}) {
		t.Fatalf("loaded %v, %v; want %s", names, err, tag)
	}
	_, err = s.RemoveImage(ctx, id, true)
	noError(t, err)
	fx.wantBlobs(t, img, true)

	noError(t, s.KeepImage(ctx, img, nil))
	noError(t, s.AdoptImage(ctx, id))
	if found, err := s.InspectImage(ctx, tag, nil); err != nil || found.ID != id {
		t.Errorf("after the adoption, got %v", err)
	}
}

func TestAnImageThatTheSwarmNeverKeepsGoesAfterItsHour(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := fx.service.withNamespace(t.Context()), fx.service
	img := fx.loadToKeep(t, "swarm.alt/fresh:1")
	_, err := s.RemoveImage(ctx, img.Root.Digest.String(), true)
	noError(t, err)
	fx.wantBlobs(t, img, true)

	manager := s.client.LeasesService()
	found, err := manager.List(ctx, fmt.Sprintf("id==%q", freshPrefix+img.Root.Digest.String()))
	if err != nil || len(found) != 1 {
		t.Fatalf("got the leases %v, %v; want one", found, err)
	}

	lease := found[0]
	expiry, err := time.Parse(time.RFC3339, lease.Labels["containerd.io/gc.expire"])
	if lifetime := expiry.Sub(lease.CreatedAt).Round(time.Minute); err != nil || lifetime != time.Hour {
		t.Fatalf("the lease lasts %s, %v; want an hour", lifetime, err)
	}

	// containerd has its own clock, and a lease cannot be changed, so an expired one takes its place.
	noError(t, manager.Delete(ctx, lease))
	_, err = manager.Create(ctx, leases.WithID(lease.ID), leases.WithExpiration(-time.Minute))
	noError(t, err)
	_ = s.leaseContent(leases.WithLease(ctx, lease.ID), img.Root) // a collection may have come first
	fx.wantBlobs(t, img, false)
}

func TestAKeptIndexGetsItsBlobsAndKeepsThem(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := t.Context(), fx.service
	joined := engine.ImageContent{}
	for _, arch := range []string{"amd64", "arm64"} {
		part := fx.loadToKeep(t, "part:"+arch).Manifests[0]
		part.Platform = &ocispec.Platform{OS: "linux", Architecture: arch}
		joined.Manifests = append(joined.Manifests, part)
	}

	index := ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2}, Manifests: joined.Manifests}
	index.MediaType = ocispec.MediaTypeImageIndex
	joined.Index, _ = json.Marshal(index)
	id := digest.FromBytes(joined.Index)
	joined.Root = ocispec.Descriptor{MediaType: index.MediaType, Digest: id, Size: int64(len(joined.Index))}
	joined.Ref = "swarm.alt/joined@" + id.String()

	noError(t, s.KeepImage(ctx, joined, nil))
	for _, arch := range []string{"amd64", "arm64"} {
		_, err := s.RemoveImage(ctx, "part:"+arch, true)
		noError(t, err)
	}
	noError(t, s.AdoptImage(ctx, id.String())) // from here on only the name protects the parts

	noError(t, s.KeepImage(ctx, joined, nil))
	arm := []ocispec.Platform{*joined.Manifests[1].Platform}
	if _, err := s.RemovePlatforms(ctx, joined.Ref, arm); !errdefs.IsConflict(err) {
		t.Errorf("removing a kept platform: got %v", err)
	}
	noError(t, s.ReleaseImage(ctx, id.String()))
}

func TestAKeptImageWithoutANameGetsTheSwarms(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := t.Context(), fx.service
	img := fx.loadToKeep(t, "moved:1")
	noError(t, s.TagImage(ctx, "base:test", "moved:1"))

	noError(t, s.KeepImage(ctx, img, nil))
	noError(t, s.ReleaseImage(ctx, img.Root.Digest.String()))
	found, err := s.InspectImage(ctx, img.Root.Digest.String(), nil)
	noError(t, err)
	if got := strings.Join(slices.Concat(found.RepoTags, found.RepoDigests), " "); got != img.Ref {
		t.Errorf("got the names %q, want %s", got, img.Ref)
	}

	_, err = s.RemoveImage(ctx, "moved:1", false)
	noError(t, err)
}

func TestRemovingAKeptImageFreesItsUnpackedLayers(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := t.Context(), fx.service
	kept := fx.loadToKeep(t, "unpacked:1")
	noError(t, s.KeepImage(ctx, kept, nil))
	img, err := s.Find(ctx, "unpacked:1", nil)
	noError(t, err)
	noError(t, s.unpack(s.withNamespace(ctx), img.record, img.info))

	_, err = s.RemoveImage(ctx, img.ID, true)
	noError(t, err)
	fx.wantBlobs(t, kept, true)
	if _, err := s.snapshots.Stat(s.withNamespace(ctx), img.info.chainID); !errdefs.IsNotFound(err) {
		t.Errorf("got %v for its snapshot, want none", err)
	}
	noError(t, s.ReleaseImage(ctx, img.ID))
}

func TestOnlyAFetchedCopyOfALoadedImageIsReplaceable(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := t.Context(), fx.service
	img := fx.loadToKeep(t, "by-hand:1")
	id := img.Root.Digest.String()

	noError(t, s.KeepImage(ctx, img, nil))
	if s.IsReplaceable(ctx, id) {
		t.Error("the original is replaceable")
	}

	var saved bytes.Buffer
	noError(t, s.SaveContent(ctx, []engine.ImageContent{img}, nil, &saved))
	_, err := s.RemoveImage(ctx, id, true)
	noError(t, err)
	noError(t, s.ReleaseImage(ctx, id))
	fx.wantBlobs(t, img, false)

	noError(t, s.KeepImage(ctx, img, func(ctx context.Context, _ engine.ImageContent) error {
		_, err := archive.ImportIndex(ctx, s.client.ContentStore(), &saved)
		return err
	}))
	if !s.IsReplaceable(ctx, id) {
		t.Error("the fetched copy is not replaceable")
	}
	noError(t, s.ReleaseImage(ctx, id))
}
