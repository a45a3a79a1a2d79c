package service_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestAfterARebootATaskWaitsForItsDependency(t *testing.T) {
	findWanted := func(s *plantest.Swarm, name string) *cluster.Task {
		tasks := s.Tasks(name)
		return tasks[slices.IndexFunc(tasks, (*cluster.Task).WantsToRun)]
	}
	report := func(s *plantest.Swarm, name string, state swarm.TaskState, message string) {
		s.Now = s.Now.Add(time.Second)
		plantest.Change(s, findWanted(s, name).ID, func(t *cluster.Task) {
			t.NodeID = "n1"
			t.SetStatus(swarm.TaskStatus{State: state, Message: message}, s.Now)
		})
		s.Settle(service.Planner{})
	}

	for name, endWait := range map[string]func(*plantest.Swarm){
		"it gets healthy": func(s *plantest.Swarm) { report(s, "db", swarm.TaskStateRunning, "") },
		"it crashes":      func(s *plantest.Swarm) { report(s, "db", swarm.TaskStateFailed, "") },
		"it never does":   func(s *plantest.Swarm) { s.Now = s.Now.Add(time.Hour); s.Settle(service.Planner{}) },
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New(t)
			s.Node("n1")
			s.Service("db", 1)
			s.Service("app", 1, func(v *cluster.Service) {
				v.Spec.Labels = map[string]string{
					cluster.LabelCompatMode: "compose",
					"shoal.depends-on":      "db:service_healthy",
				}
				v.Met = []string{"db (healthy)"}
			})
			s.Settle(service.Planner{})
			report(s, "db", swarm.TaskStateRunning, "")
			report(s, "app", swarm.TaskStateRunning, "")

			report(s, "app", swarm.TaskStateShutdown, cluster.MessageMachineDown)
			report(s, "db", swarm.TaskStateShutdown, cluster.MessageMachineDown)
			report(s, "app", swarm.TaskStateReady, "")
			report(s, "db", swarm.TaskStateStarting, "")
			if got := findWanted(s, "app").DesiredState; got != swarm.TaskStateReady {
				t.Fatalf("while db starts: got the desired state %s, want ready", got)
			}

			endWait(s)
			if got := findWanted(s, "app"); got.DesiredState != swarm.TaskStateRunning || got.Attempt > 0 {
				t.Errorf("got the desired state %s and attempt %d, want running and 0", got.DesiredState, got.Attempt)
			}
		})
	}
}
