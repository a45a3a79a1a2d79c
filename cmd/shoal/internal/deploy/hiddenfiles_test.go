package deploy

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestFindHidingVolume(t *testing.T) {
	web := func(mounts ...mount.Mount) *swarm.ServiceSpec {
		spec := &swarm.ServiceSpec{}
		spec.Name, spec.Labels = "s_web", map[string]string{cluster.LabelStack: "s", cluster.LabelCompatMode: "compose"}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: mounts}
		return spec
	}
	volume := func(name, target string) mount.Mount {
		return mount.Mount{Type: mount.TypeVolume, Source: name, Target: target}
	}
	removed, deployed := &swarm.ServiceSpec{}, web(volume("s_web.{{.Task.Slot}}.app", "/app"))
	known := []cluster.VolumeStatus{{Name: "s_web.1.app"}, {Name: "s_code"}}

	for name, c := range map[string]struct {
		spec, old *swarm.ServiceSpec
		at, want  string
	}{
		"the image's VOLUME":  {web(), deployed, "/app", "s_web.1.app"},
		"below it":            {web(), deployed, "/app/src/a.py", "s_web.1.app"},
		"after down and up":   {web(), removed, "/app", "s_web.1.app"},
		"an anonymous volume": {web(volume("", "/app")), removed, "/app", "s_web.1.app"},
		"a named volume":      {web(volume("s_code", "/srv/")), web(), "/srv/x", "s_code"},
		"beside it":           {web(), deployed, "/application", ""},
		"above a volume":      {web(volume("s_code", "/srv/data")), web(), "/srv", ""},
		"a new volume":        {web(volume("s_new", "/app/src")), deployed, "/app/src", ""},
		"no longer a VOLUME":  {web(), web(), "/app", ""},
	} {
		got := ""
		if v := findHidingVolume(c.spec, c.old, c.at, known); v != nil {
			got = v.Name
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
