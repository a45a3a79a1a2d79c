package deploy

import (
	"context"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
)

// volumeClient has every volume but "new", on the device /a.
type volumeClient struct{ client.APIClient }

func (volumeClient) VolumeInspect(
	_ context.Context,
	name string,
	_ client.VolumeInspectOptions,
) (client.VolumeInspectResult, error) {
	if name == "new" {
		return client.VolumeInspectResult{}, errdefs.ErrNotFound
	}
	return client.VolumeInspectResult{
		Volume: volume.Volume{Driver: "local", Options: map[string]string{"device": "/a"}},
	}, nil
}

func TestDescribeOldVolumes(t *testing.T) {
	on := func(device string) mount.Driver { return mount.Driver{Options: map[string]string{"device": device}} }
	got := describeOldVolumes(t.Context(), volumeClient{}, "n",
		map[string]mount.Driver{"same": on("/a"), "moved": on("/b"), "new": on("/b")})
	want := "WARNING: volume moved exists on node n with different driver_opts.device; " + volumeAdvice + "\n"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The Docker CLI can leave a stack whose services disagree about a volume. Its file must still deploy.
func TestCheckVolumesWithLeftoverService(t *testing.T) {
	spec := func(device string) swarm.ServiceSpec {
		data := mount.Mount{Source: "data", VolumeOptions: &mount.VolumeOptions{
			Labels:       map[string]string{convert.LabelNamespace: "s"},
			DriverConfig: &mount.Driver{Options: map[string]string{"device": device}},
		}}
		return swarm.ServiceSpec{
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Mounts: []mount.Mount{data}}},
		}
	}

	current := map[string]swarm.Service{"leftover": {Spec: spec("/a")}, "db": {Spec: spec("/b")}}
	if err := checkVolumes(current, []swarm.ServiceSpec{spec("/b")}); err != nil {
		t.Errorf("unchanged options: %v", err)
	}
	if checkVolumes(current, []swarm.ServiceSpec{spec("/c")}) == nil {
		t.Error("changed options were accepted")
	}
}
