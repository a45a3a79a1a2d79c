package console

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

func TestAHeldServiceShowsWhatRuns(t *testing.T) {
	f := newFixture(t)
	edit(f, "node1id", func(n *cluster.Node) { n.Level = cluster.Level })
	old, _ := f.store.Snapshot().ServiceByName("shop_api")
	spec := old.Clone().(*cluster.Service).Spec
	spec.TaskTemplate.ContainerSpec.Image = "app:2"
	spec.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelPreStart: `[{"command":["migrate"]}]`}
	must(f.control.UpdateService(t.Context(), old.ID, old.Version.Index, spec, control.UpdateOptions{}))

	held, _ := f.store.Snapshot().ServiceByName("shop_api")
	step := cluster.NewHookTask(held, 1, "step", f.store.Now())
	step.NodeID, step.Status.State = "node1id", swarm.TaskStateRunning
	f.write(store.Create(step))

	reader := view.Reader{Swarm: must(f.observe()), Person: roles.Admin("root", "socket")}
	reader.Allowed = func(_ string, actions ...string) []string { return actions }
	got := must(reader.Service("shop_api"))
	if got.State != "updating" || got.Running != 2 || got.Image != old.Spec.TaskTemplate.ContainerSpec.Image {
		t.Errorf("got %+v, want two tasks of the old image, and an update", got.ServiceRow)
	}
	if name := got.Tasks["step"].Name; name != "shop_api.pre-start.1" {
		t.Errorf("got the step %q, want shop_api.pre-start.1", name)
	}
}
