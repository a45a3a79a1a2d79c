package drill

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestConfine(t *testing.T) {
	nfs := &mount.VolumeOptions{DriverConfig: &mount.Driver{Options: map[string]string{"type": "nfs"}}}
	with := func(m mount.Mount) swarm.ContainerSpec { return swarm.ContainerSpec{Mounts: []mount.Mount{m}} }

	for name, tc := range map[string]struct {
		spec    swarm.ContainerSpec
		refused bool
	}{
		"a volume":          {with(mount.Mount{Type: mount.TypeVolume, Source: "data"}), false},
		"the time zone":     {with(mount.Mount{Type: mount.TypeBind, Source: "/etc/localtime"}), false},
		"locked memory":     {swarm.ContainerSpec{CapabilityAdd: []string{"CAP_IPC_LOCK"}}, false},
		"its own rules":     {swarm.ContainerSpec{CapabilityAdd: []string{"net_admin"}}, true},
		"a socket":          {with(mount.Mount{Type: mount.TypeBind, Source: "/run/docker.sock"}), true},
		"a share":           {with(mount.Mount{Type: mount.TypeVolume, VolumeOptions: nfs}), true},
		"an unknown source": {with(mount.Mount{Type: "later"}), true},
	} {
		stored := &cluster.Task{}
		stored.Spec.ContainerSpec, stored.Labels = &tc.spec, map[string]string{cluster.LabelEgress: "any"}

		got := Confine(stored)
		if (got.Refusal != "") != tc.refused || got.Labels[cluster.LabelEgress] != "none" {
			t.Errorf("%s: got %q and %v, want refused: %v, and no egress", name, got.Refusal, got.Labels, tc.refused)
		}
		if stored.Labels[cluster.LabelEgress] != "any" {
			t.Errorf("%s: the record has changed", name)
		}
	}
}
