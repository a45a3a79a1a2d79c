package deploy

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
)

func TestDeployedPWDMountKeepsItsMeaning(t *testing.T) {
	for _, c := range []struct {
		service                 string
		kind                    mount.Type
		source                  string
		isInProject, isDeployed bool
	}{
		{"s_a", mount.TypeBind, "/another/clone/x", false, true},
		{"s_a", mount.TypeVolume, "s_bind-x", true, true},
		{"s_b", mount.TypeBind, "/project/x", false, true},
		{"s_b", mount.TypeVolume, "s_files-x", true, true},
		{"s_b", mount.TypeBind, "/srv", false, false},
	} {
		var s swarm.Service
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
			Mounts: []mount.Mount{{Type: c.kind, Source: c.source, Target: "/t"}},
		}

		before := deployed.Stack{Name: "s", Services: map[string]swarm.Service{c.service: s}}
		isInProject, isDeployed := findDeployedMeaning(before, compose.Bind{
			Service: "a",
			Source:  "x",
			Path:    "/project/x",
			Target:  "/t",
		})
		if isInProject != c.isInProject || isDeployed != c.isDeployed {
			t.Errorf("got %t and %t, want %+v", isInProject, isDeployed, c)
		}
	}
}
