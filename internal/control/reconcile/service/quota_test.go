package service_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestAGlobalServiceTakesNoRoomFromARestart(t *testing.T) {
	inShop := func(v *cluster.Service) { v.Spec.Labels = map[string]string{cluster.LabelStack: "shop"} }
	r := newRollout(t, 1, swarm.UpdateConfig{}, inShop)
	r.Put(&cluster.Policy{Spec: cluster.PolicySpec{
		Stacks: "shop", Default: cluster.Amounts{Pids: 1}, Total: cluster.Amounts{Pids: 3},
	}})
	r.Service("agent", 0, global, inShop) // on three nodes
	r.Settle(service.Planner{}, placement.Planner{})

	r.setState(r.Tasks("web")[0], swarm.TaskStateFailed)
	r.Settle(service.Planner{}, placement.Planner{})
	for _, task := range r.Tasks("web") {
		if task.NodeID == "" {
			t.Errorf("the replacement has no node: %s", task.Status.Err)
		}
	}
}
