package child

import (
	"context"
	"testing"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/labels"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// constantDiffer unpacks every layer to the same content.
type constantDiffer struct{ client.DiffService }

func (constantDiffer) Apply(context.Context, ocispec.Descriptor, []mount.Mount, ...diff.ApplyOpt) (
	ocispec.Descriptor, error,
) {
	return ocispec.Descriptor{Digest: "sha256:1"}, nil
}

func TestALayerMustBeWhatItsImageSays(t *testing.T) {
	for said, isTrue := range map[string]bool{"sha256:1": true, "sha256:2": false} {
		layer := ocispec.Descriptor{Annotations: map[string]string{labels.LabelUncompressed: said}}
		_, err := (&namespacedDiffer{DiffService: constantDiffer{}}).Apply(t.Context(), layer, nil)
		if (err == nil) != isTrue {
			t.Errorf("%s: got %v, want success: %t", said, err, isTrue)
		}
	}
}
