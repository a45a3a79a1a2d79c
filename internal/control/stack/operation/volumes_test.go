package operation

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestDownDeletesOnlyTheProjectsVolumes(t *testing.T) {
	newSpec := func(stack, external string, own ...string) (spec swarm.ServiceSpec) {
		spec.Name, spec.Labels = stack+"_db", map[string]string{cluster.LabelStack: stack}
		c := &swarm.ContainerSpec{Mounts: []mount.Mount{{Source: external}}}
		for _, name := range own {
			c.Mounts = append(c.Mounts, mount.Mount{Source: name, VolumeOptions: &mount.VolumeOptions{Labels: spec.Labels}})
		}

		spec.TaskTemplate.ContainerSpec = c
		return spec
	}

	anchor := cluster.AnchorName("shop", "/srv")
	declared := shoalapi.DeclaredObjects{
		Volumes:  []string{"shop_data", "shop_lent", "common", anchor},
		Services: []string{"shop_db"},
	}
	isOwn := matchOwnVolumes("shop", declared, []swarm.ServiceSpec{
		newSpec("shop", "", "shop_data", "shop_bind-uploads", "shop_external"),
		newSpec("blog", "shop_lent", "common"),
	})

	for name, want := range map[string]bool{
		"shop_data":                 true,
		"shop_db.1.var.lib.mysql":   true,
		"shop_db.1.var.lib.mysql@1": true,
		"blog_db.1.var.lib.mysql":   false,
		"shop_bind-uploads":         false,
		"shop_bind-data.1.db":       false,
		"shop_external":             false,
		"shop_lent":                 false,
		"common":                    false,
		anchor:                      false,
	} {
		if got := isOwn(name); got != want {
			t.Errorf("%s is deleted: got %t, want %t", name, got, want)
		}
	}
}
