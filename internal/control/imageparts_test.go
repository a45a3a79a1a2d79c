package control_test

import (
	"strings"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// A worker builds the part for a platform that only it reports. Other nodes must not take that part for theirs.
func TestNoPartOfAnImagePassesForAnother(t *testing.T) {
	w := newImageSwarm(t)
	first, second := w.build("node1id", "a", "first", "amd64"), w.build("node2id", "b", "second", "arm64")
	add := func(claimed ocispec.Platform) error {
		w.stored["node2id "+second].Manifests[0].Platform = &claimed
		return errorOf(w.AddImage(w.root, shoalapi.AddImage{
			Names: []string{"swarm.alt/shop/web"},
			Parts: []shoalapi.AddImagePart{{Node: "node1id", Digest: first}, {Node: "node2id", Digest: second}},
		}))
	}

	for _, claimed := range []ocispec.Platform{
		{OS: "Linux", Architecture: "amd64"},
		{OS: "linux", Architecture: "x86_64"},
		{OS: "linux", Architecture: "amd64", Variant: "v2"},
		{Architecture: "amd64"},
	} {
		if err := add(claimed); err == nil || !strings.Contains(err.Error(), "two parts") {
			t.Errorf("%+v: got %v, want a refusal of two parts for one platform", claimed, err)
		}
	}
	w.want(add(ocispec.Platform{OS: "linux", Architecture: "arm64"}), "")
}
