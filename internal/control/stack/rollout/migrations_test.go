package rollout_test

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control/stack/rollout"
)

func TestReplacedVolumeIsFoundByItsName(t *testing.T) {
	writing := func(service, source string) rollout.Specs {
		spec := swarm.ServiceSpec{Annotations: swarm.Annotations{Name: service}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
			Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: source, Target: "/data"}},
		}
		return rollout.Specs{service: spec}
	}

	const byService = "{{.Service.Name}}-{{.Task.Slot}}"
	for _, c := range []struct{ service, source, want string }{
		{"db", byService, ""},
		{"db", "db-{{ .Task.Slot }}", ""},
		{"renamed", "db-1", ""},
		{"renamed", byService, "db-1"},
	} {
		if got := writing(c.service, c.source).FindReplacedVolume(writing("db", byService)); got != c.want {
			t.Errorf("%s on %s replaces the volume %q, want %q", c.service, c.source, got, c.want)
		}
	}
}
