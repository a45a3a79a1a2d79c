package placement_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestTasksWaitForGPUsAndShareThem(t *testing.T) {
	gpus := func(names ...string) func(*cluster.Node) {
		return func(n *cluster.Node) {
			for _, name := range names {
				gpu := swarm.PluginDescription{Type: cluster.PluginGPU, Name: "nvidia.com/gpu=" + name}
				n.Description.Engine.Plugins = append(n.Description.Engine.Plugins, gpu)
			}
		}
	}
	twoGPUs := func(t *cluster.Task) {
		t.Spec.ContainerSpec = &swarm.ContainerSpec{Labels: map[string]string{cluster.LabelGPUs: "2"}}
	}

	s := plantest.New(t)
	s.Node("few", gpus("0", "all"))
	first, second := putTask(s, "web", twoGPUs), putTask(s, "web", twoGPUs)
	s.Settle(placement.Planner{})
	const want = "no suitable node (missing GPU on 1 node)"
	if got := plantest.Get[*cluster.Task](s, first.ID).Status.Err; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	s.Node("fit", gpus("0", "1"))
	s.Settle(placement.Planner{})
	if a, b := nodeOf(s, first), nodeOf(s, second); a != "fit" || b != "fit" {
		t.Errorf("the tasks are on %q and %q, want both on the node with two GPUs", a, b)
	}
}
