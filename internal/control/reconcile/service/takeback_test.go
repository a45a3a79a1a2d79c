package service_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestTakeBackTasks(t *testing.T) {
	for _, tt := range []struct {
		name      string
		meanwhile func(*plantest.Swarm)
		want      swarm.TaskState
	}{
		{"not replaced", func(*plantest.Swarm) {}, swarm.TaskStateRunning},
		{"replaced", func(s *plantest.Swarm) { runOnNodes(s, "web", "n2") }, swarm.TaskStateShutdown},
		{"updated", func(s *plantest.Swarm) {
			plantest.Change(s, "web", func(v *cluster.Service) { v.Spec.TaskTemplate.ForceUpdate++ })
		}, swarm.TaskStateShutdown},
		{"drained", func(s *plantest.Swarm) {
			plantest.Change(s, "n1", func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain })
		}, swarm.TaskStateShutdown},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := plantest.New(t)
			s.Node("n1", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
			s.Service("web", 1)
			s.Plan(service.Planner{})
			runOnNodes(s, "web", "n1")
			id := s.Tasks("web")[0].ID
			s.Settle(service.Planner{})

			tt.meanwhile(s)
			s.Heard["n1"] = s.Now
			s.Plan(liveness.Planner{})
			if got := plantest.Get[*cluster.Task](s, id).DesiredState; got != tt.want {
				t.Errorf("desired state %s, want %s", got, tt.want)
			}
		})
	}
}

func TestTakeBackTasksOfJobs(t *testing.T) {
	for again, want := range map[bool]swarm.TaskState{false: swarm.TaskStateComplete, true: swarm.TaskStateShutdown} {
		s := plantest.New(t)
		s.Node("n1", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
		s.Service("web", 0, job(2, 1))
		s.Plan(service.Planner{})
		runOnNodes(s, "web", "n1")
		id := s.Tasks("web")[0].ID
		s.Settle(service.Planner{})

		if again {
			rerun(s)
		}

		s.Heard["n1"] = s.Now
		s.Plan(liveness.Planner{})
		s.Settle(service.Planner{})
		if got := plantest.Get[*cluster.Task](s, id).DesiredState; got != want {
			t.Errorf("run again: %v: desired state %s, want %s", again, got, want)
		}
	}
}
