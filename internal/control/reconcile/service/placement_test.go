package service_test

import (
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestAChangeOfPlacementAlone(t *testing.T) {
	for name, tt := range map[string]struct {
		placement *swarm.Placement
		stays     bool
	}{
		"none":                  {nil, true},
		"a constraint it meets": {&swarm.Placement{Constraints: []string{"node.id!=other"}}, true},
		"one that it does not":  {&swarm.Placement{Constraints: []string{"node.id==other"}}, false},
		"a higher limit":        {&swarm.Placement{MaxReplicas: 3}, true},
		"a lower limit":         {&swarm.Placement{MaxReplicas: 1}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRollout(t, 1, swarm.UpdateConfig{}, func(v *cluster.Service) {
				v.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id!=x"}, MaxReplicas: 2}
			})
			r.Node("other")
			id := r.Tasks("web")[0].ID
			plantest.Change(r.Swarm, "web", func(v *cluster.Service) { v.Spec.TaskTemplate.Placement = tt.placement })
			r.runWithPulls(2, pullSucceeds)

			task, svc := plantest.Get[*cluster.Task](r.Swarm, id), plantest.Get[*cluster.Service](r.Swarm, "web")
			if task.WantsToRun() != tt.stays || task.MatchesService(svc) != tt.stays {
				t.Errorf("%s: got %v, want the task to stay and match: %v", name, describeTasks(r.Swarm, "web"), tt.stays)
			}
		})
	}
}

// The same update may have added replicas, and no event would bring the planner back to them.
func TestHandingDownAPlacementAsksForAnotherPlan(t *testing.T) {
	r := newRollout(t, 1, swarm.UpdateConfig{})
	plantest.Change(r.Swarm, "web", func(v *cluster.Service) {
		v.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id!=other"}}
	})

	plan := service.Planner{}.Plan(r.Store.Snapshot(), "web", reconcile.Env{Now: r.Now})
	if len(plan.Groups) != 1 || !plan.ReplanAt.Equal(r.Now) {
		t.Errorf("got %d groups and another plan at %v, want 1 and %v", len(plan.Groups), plan.ReplanAt, r.Now)
	}
}
