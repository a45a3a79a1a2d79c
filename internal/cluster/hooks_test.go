package cluster_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func FuzzParseHooks(f *testing.F) {
	f.Add(`[{"command":["sh","-c","a && b"],"user":"1","environment":["A=b"],"privileged":true},{"image":"a:1"}]`)
	f.Add(`[null]`)
	f.Fuzz(func(t *testing.T, text string) {
		hooks, err := cluster.ParseHooks(map[string]string{cluster.LabelPreStart: text}, cluster.LabelPreStart)
		if err != nil {
			return
		}

		formatted := cluster.FormatHooks(hooks)
		again, err := cluster.ParseHooks(map[string]string{cluster.LabelPreStart: formatted}, cluster.LabelPreStart)
		if err != nil || cluster.FormatHooks(again) != formatted {
			t.Errorf("%s is read back as %+v, %v", formatted, again, err)
		}
	})
}

func TestAStepOverridesItsService(t *testing.T) {
	svc := &cluster.Service{}
	svc.Spec.Name = "web"
	svc.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "net", Aliases: []string{"www"}}}
	svc.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
		Image:   "app:1",
		Command: []string{"serve"},
		User:    "app",
		Env:     []string{"A=1", "AB=2"},
		Labels:  map[string]string{cluster.LabelPreStart: `[{"command":["up"],"user":"root","environment":["A=3"]}]`},
	}

	task := cluster.NewHookTask(svc, 1, "id", time.Now())
	c := task.Spec.ContainerSpec
	if task.Name() != "web.pre-start.1" || task.SideCommand() != "up" || c.Image != "app:1" || c.User != "root" ||
		!slices.Equal(c.Env, []string{"AB=2", "A=3"}) || len(c.Labels) > 0 || task.Spec.Networks[0].Aliases != nil {
		t.Errorf("got %s with %+v, want the step's settings, and no hook or alias", task.Name(), c)
	}
	if own := svc.Spec.TaskTemplate.ContainerSpec; own.Env[0] != "A=1" || len(own.Labels) != 1 {
		t.Errorf("the service has changed to %+v", own)
	}
}
