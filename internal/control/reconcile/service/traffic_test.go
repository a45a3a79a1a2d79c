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

// reportStop returns the event in which the node of the first task reports a phase of its stop.
func reportStop(phase cluster.StopPhase) func(*plantest.Swarm) {
	return func(s *plantest.Swarm) {
		plantest.Change(s, findOldTask(s).ID, func(t *cluster.Task) { t.Notes = t.Notes.WithStop(phase) })
	}
}

func releaseOldTask(s *plantest.Swarm) {
	plantest.Change(s, findOldTask(s).ID, func(t *cluster.Task) { t.Released = true })
}

func TestWhichTrafficAStoppingTaskGets(t *testing.T) {
	type events = []func(*plantest.Swarm)
	pending, ignored := reportStop(cluster.StopPending), reportStop(cluster.StopIgnored)
	runNewTask := func(s *plantest.Swarm) { setStateOfNewTask(s, swarm.TaskStateRunning) }
	beginRollback := func(s *plantest.Swarm) {
		plantest.Change(s, "web", func(v *cluster.Service) {
			v.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateRollbackStarted, StartedAt: &s.Now}
		})
	}
	movePort := func(s *plantest.Swarm) {
		plantest.Change(s, "web", func(v *cluster.Service) {
			v.Spec.EndpointSpec.Ports = []swarm.PortConfig{{TargetPort: 3000}}
		})
	}
	supersede := func(s *plantest.Swarm) {
		plantest.Change(s, findOldTask(s).ID, func(t *cluster.Task) { t.Data = cluster.DataSuperseded })
	}

	report := func(f *cluster.Finding) func(*plantest.Swarm) {
		return func(s *plantest.Swarm) {
			plantest.Change(s, findOldTask(s).ID, func(t *cluster.Task) { t.Finding = f })
		}
	}
	sicken := report(&cluster.Finding{Kind: cluster.FindingHealthCheck, IsOverdue: true})

	for name, c := range map[string]struct {
		events events
		want   bool
	}{
		"an update":                     {events{prepareUpdate}, false},
		"it ignores its signal":         {events{prepareUpdate, ignored}, true},
		"it is about to be killed":      {events{prepareUpdate, ignored, pending}, false},
		"another task is ready":         {events{prepareUpdate, ignored, runNewTask}, false},
		"its service is stopped":        {events{scaleTo(0), ignored}, false},
		"it is rolled back":             {events{prepareUpdate, beginRollback, ignored}, false},
		"the port has moved":            {events{prepareUpdate, movePort, ignored}, false},
		"its data is outdated":          {events{prepareUpdate, supersede, ignored}, false},
		"it is unhealthy":               {events{sicken}, false},
		"it has recovered":              {events{sicken, releaseOldTask, report(nil)}, true},
		"a restart":                     {events{pending}, false},
		"a restart that it ignores":     {events{pending, ignored}, true},
		"a restart that does not occur": {events{pending, releaseOldTask, reportStop("")}, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newListeningService(t, 1, nil, "0.0.0.0:5432")
			id := findOldTask(s).ID
			for _, event := range c.events {
				event(s)
				s.Settle(service.Planner{})
			}

			// A task that is still released would be killed before the nodes have stopped sending it connections.
			task := plantest.Get[*cluster.Task](s, id)
			if task.TakesConnections() != c.want || task.Released {
				t.Errorf("got takes connections: %t, released: %t; want %t and false",
					task.TakesConnections(), task.Released, c.want)
			}
		})
	}
}

func TestAGapStartsAgainWithAnotherVersion(t *testing.T) {
	s := newListeningService(t, 1, nil, "0.0.0.0:5432")
	s.Now = s.Now.Add(time.Second)
	prepareUpdate(s)
	s.Settle(service.Planner{})
	endOldTask(s)
	setStateOfNewTask(s, swarm.TaskStateStarting)

	s.Now = s.Now.Add(time.Minute)
	s.Settle(service.Planner{})
	if hasGap(s) {
		t.Fatal("got a gap after a minute, want none")
	}

	plantest.Change(s, "web", func(v *cluster.Service) { v.Spec.TaskTemplate.ForceUpdate++ })
	s.Settle(service.Planner{})
	if !hasGap(s) {
		t.Error("got no gap while the next version starts, want one")
	}
}

func TestAGapGoesOnWhileAMovedPortIsCalled(t *testing.T) {
	s := newListeningService(t, 1, nil, "0.0.0.0:5432")
	prepareUpdate(s)
	s.Settle(service.Planner{})
	endOldTask(s)
	setStateOfNewTask(s, swarm.TaskStateStarting)
	plantest.Change(s, findNewTask(s).ID, func(t *cluster.Task) { t.Startup.IsCalled = true })

	for range 2 {
		s.Now = s.Now.Add(25 * time.Second)
		s.Settle(service.Planner{})
	}
	if !hasGap(s) {
		t.Error("got no gap after 50 s, want one")
	}
}

func TestATaskAfterARestoreExpectsThePortsOfTheRemovedOnes(t *testing.T) {
	for name, c := range map[string]struct {
		published []uint32
		want      []uint16
	}{
		"behind a proxy":          {nil, []uint16{80, 9100}},
		"with an unused 443, too": {[]uint32{80, 443}, []uint16{80}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newListeningService(t, 0, c.published)
			served := map[string][]uint16{"web": {80, 9100}}
			restore := &cluster.DataRestore{Phase: cluster.PhaseStarting, ServedPorts: served}
			s.Put(&cluster.Stack{ID: "shop", Rollout: &cluster.Rollout{Restore: restore}})
			plantest.Change(s, "web", func(v *cluster.Service) { v.Spec.Labels[cluster.LabelStack] = "shop" })

			scaleTo(1)(s)
			s.Settle(service.Planner{})
			if got := findNewTask(s).ExpectedPorts(); !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}
