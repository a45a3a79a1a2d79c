package images

import (
	"io"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Removing a platform keeps the others, including the layers that they share with it.
func TestRemovePlatforms(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := t.Context(), fx.service
	both := []ocispec.Platform{{OS: "linux", Architecture: "amd64"}, {OS: "linux", Architecture: "arm64"}}

	var index v1.ImageIndex = empty.Index
	for _, p := range both {
		img, err := testImage(p.Architecture)
		noError(t, err)
		config, err := img.ConfigFile()
		noError(t, err)
		config.Architecture = p.Architecture
		img, err = mutate.ConfigFile(img, config)
		noError(t, err)
		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add:        img,
			Descriptor: v1.Descriptor{Platform: config.Platform()},
		})
	}

	ref := fx.registry + "/two/platforms:1"
	n, err := name.ParseReference(ref, name.Insecure)
	noError(t, err)
	noError(t, remote.WriteIndex(n, index))
	for i := range both {
		noError(t, s.Pull(ctx, ref, engine.PullOptions{Platform: &both[i]}, nil))
	}

	if _, err := s.RemovePlatforms(ctx, ref, []ocispec.Platform{both[0], {OS: "linux", Architecture: "s390x"}}); !errdefs.IsNotFound(err) {
		t.Errorf("removing a missing platform: %v", err)
	}

	_, release, err := s.Acquire(ctx, ref, "linux/amd64")
	noError(t, err)
	if _, err := s.RemovePlatforms(ctx, ref, both[:1]); !errdefs.IsConflict(err) {
		t.Errorf("removing a platform in use: %v", err)
	}
	release()

	if gone, err := s.RemovePlatforms(ctx, ref, both[:1]); err != nil || len(gone) != 1 || gone[0].Deleted == "" {
		t.Fatalf("removed %+v, %v", gone, err)
	}
	if _, err := s.InspectImage(ctx, ref, &both[0]); !errdefs.IsNotFound(err) {
		t.Errorf("the removed platform: %v", err)
	}

	noError(t, s.Save(ctx, []string{ref}, both[1:], io.Discard))
	noError(t, s.Pull(ctx, ref, engine.PullOptions{Platform: &both[0]}, nil))

	_, err = s.RemovePlatforms(ctx, ref, both)
	noError(t, err)
	if _, err := s.findRecord(s.withNamespace(ctx), ref); !errdefs.IsNotFound(err) {
		t.Errorf("an image without platforms: %v", err)
	}
}

// Disk cleanup relies on the identity to tell which images exist nowhere else.
func TestPullIdentity(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := t.Context(), fx.service
	img, err := testImage("identity")
	noError(t, err)

	ref := fx.registry + "/identity:1"
	_, err = s.Load(ctx, dockerArchive(ref, img))
	noError(t, err)
	if i, err := s.InspectImage(ctx, ref, nil); err != nil || i.Identity != nil {
		t.Errorf("loaded image: %+v, %v", i, err)
	}

	_, err = s.RemoveImage(ctx, ref, false)
	noError(t, err)
	noError(t, s.Pull(ctx, fx.push(t, "identity:1", img), engine.PullOptions{}, nil))
	if i, err := s.InspectImage(ctx, ref, nil); err != nil || i.Identity == nil || i.Identity.Pull[0].Repository != "127.0.0.1/identity" {
		t.Errorf("pulled image: %+v, %v", i, err)
	}

	_, err = s.RemoveImage(ctx, ref, false)
	noError(t, err)
}
