package stack

import (
	"context"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
)

// volumeClient has every volume but "new", on the device /a.
type volumeClient struct{ client.APIClient }

func (volumeClient) VolumeInspect(_ context.Context, name string, _ client.VolumeInspectOptions) (client.VolumeInspectResult, error) {
	if name == "new" {
		return client.VolumeInspectResult{}, errdefs.ErrNotFound
	}
	return client.VolumeInspectResult{Volume: volume.Volume{Driver: "local", Options: map[string]string{"device": "/a"}}}, nil
}

func TestDescribeOldVolumes(t *testing.T) {
	on := func(device string) mount.Driver { return mount.Driver{Options: map[string]string{"device": device}} }
	got := describeOldVolumes(t.Context(), volumeClient{}, "n", map[string]mount.Driver{"same": on("/a"), "moved": on("/b"), "new": on("/b")})
	if want := "WARNING: volume moved exists on node n with different driver_opts.device; " + volumeAdvice + "\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
