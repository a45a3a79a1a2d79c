package tagcheck_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// indexes holds the images of each version, by architecture.
var indexes = map[string]map[string]string{
	"v1":       {"amd64": "a", "arm64": "b", "unknown": "c"},
	"new arm":  {"amd64": "a", "arm64": "d", "unknown": "e"},
	"only arm": {"arm64": "d"},
	"bad":      {"amd64": "f", "arm64": "d"},
	"bad too":  {"amd64": "f", "arm64": "g"},
}

func (r *fakeRegistry) Manifests(_ context.Context, ref string, _ *registry.AuthConfig) ([]ocispec.Descriptor, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.requests++
	var all []ocispec.Descriptor
	for version, images := range indexes {
		for arch, image := range images {
			if strings.HasSuffix(ref, digest.FromString(version).String()) {
				platform := &ocispec.Platform{OS: "linux", Architecture: arch}
				all = append(all, ocispec.Descriptor{Digest: digest.FromString(image), Platform: platform})
			}
		}
	}
	return all, nil
}

func (w *world) addNode(arch string) {
	n := &cluster.Node{Level: cluster.Level}
	n.ID, n.Description.Platform = arch, swarm.Platform{OS: "linux", Architecture: arch}
	w.write(store.Create(n))
}

func TestOnlyTheNodesPlatformsCount(t *testing.T) {
	runWorld(t, func(w *world) {
		w.addNode("x86_64")
		w.create("web", "app:1", "1h", "")
		if n := w.serve("new arm", nil, 5*time.Hour); n != 5+2 {
			w.Errorf("five checks took %d requests, want one each and one for each index", n)
		}
		w.wantVersion("web", "v1")

		w.serve("only arm", nil, time.Hour)
		w.wantVersion("web", "v1")
		w.wantExplained("web", "no image for linux/x86_64")

		w.serve("bad", nil, time.Hour)
		w.wantVersion("web", "bad")
		w.rollBack("web")
		w.serve("bad too", nil, time.Hour)
		w.wantVersion("web", "v1")

		w.addNode("aarch64")
		w.serve("new arm", nil, time.Hour)
		w.wantVersion("web", "new arm")
	})
}

func TestAWrittenDigestStays(t *testing.T) {
	runWorld(t, func(w *world) {
		w.create("web", "app:1", "1h", "")
		s := w.service("web")
		s.Spec.Labels["com.docker.stack.image"] = cluster.ImageOf(&s.Spec)
		w.write(store.PutSpec(s))

		w.serve("v2", nil, time.Hour)
		w.wantVersion("web", "v1")
		if got, want := w.service("web").NewerDigest(), digest.FromString("v2").String(); got != want {
			w.Errorf("got the newer digest %q, want %q", got, want)
		}
	})
}
