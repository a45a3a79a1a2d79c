package service_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// newListeningService returns a swarm in which the replicas of "web" run on n1, and listen on the given sockets.
func newListeningService(t *testing.T, replicas uint64, published []uint32, sockets ...string) *plantest.Swarm {
	s := plantest.New(t)
	s.Node("n1")
	s.Service("web", replicas, func(v *cluster.Service) {
		v.Spec.Labels = map[string]string{
			cluster.LabelCompatMode: "compose",
		}
		v.Spec.EndpointSpec = &swarm.EndpointSpec{}
		for _, port := range published {
			v.Spec.EndpointSpec.Ports = append(v.Spec.EndpointSpec.Ports, swarm.PortConfig{TargetPort: port})
		}
	})
	s.Settle(service.Planner{})
	runOnNodes(s, "web", slices.Repeat([]string{"n1"}, int(replicas))...)

	for _, task := range s.Tasks("web") {
		plantest.Change(s, task.ID, func(t *cluster.Task) {
			t.RunningAt, t.Sockets = s.Now, &cluster.Sockets{}
			for _, socket := range sockets {
				t.Sockets.Listening = append(t.Sockets.Listening, netip.MustParseAddrPort(socket))
			}
		})
	}
	return s
}

func drain(s *plantest.Swarm) {
	plantest.Change(s, "n1", func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain })
}

func scaleTo(replicas uint64) func(*plantest.Swarm) {
	return func(s *plantest.Swarm) {
		plantest.Change(s, "web", func(v *cluster.Service) { v.Spec.Mode.Replicated.Replicas = &replicas })
	}
}

// prepareUpdate changes the service, and lets the first new task get ready for its handover.
func prepareUpdate(s *plantest.Swarm) {
	plantest.Change(s, "web", func(v *cluster.Service) {
		v.PreviousSpec = cluster.CloneSpec(&v.Spec)
		v.Spec.TaskTemplate.ForceUpdate++
	})
	s.Settle(service.Planner{})
	setStateOfNewTask(s, swarm.TaskStateReady)
}

func findNewTask(s *plantest.Swarm) *cluster.Task {
	tasks := s.Tasks("web")
	return tasks[slices.IndexFunc(tasks, func(t *cluster.Task) bool { return t.RunningAt.IsZero() })]
}

func setStateOfNewTask(s *plantest.Swarm, state swarm.TaskState) {
	plantest.Change(s, findNewTask(s).ID, func(t *cluster.Task) {
		t.NodeID = "n1"
		t.SetStatus(swarm.TaskStatus{State: state}, s.Now)
	})
}

func findOldTask(s *plantest.Swarm) *cluster.Task {
	tasks := s.Tasks("web")
	return tasks[slices.IndexFunc(tasks, func(t *cluster.Task) bool { return !t.RunningAt.IsZero() })]
}

func endOldTask(s *plantest.Swarm) {
	plantest.Change(s, findOldTask(s).ID, func(t *cluster.Task) {
		t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateShutdown}, s.Now)
	})
	s.Settle(service.Planner{})
}

func hasGap(s *plantest.Swarm) bool { return plantest.Get[*cluster.Service](s, "web").Gap.IsOpen() }

func TestOnlyThePlannedLossOfTheLastReadyTaskOpensAGap(t *testing.T) {
	for _, c := range []struct {
		name     string
		replicas uint64
		event    func(*plantest.Swarm)
		want     bool
	}{
		{"an update", 1, prepareUpdate, true},
		{"a restart", 1, reportStop(cluster.StopPending), true},
		{"a restart of one of two replicas", 2, reportStop(cluster.StopPending), false},
		{"a drain", 1, drain, true},
		{"a drain of both replicas", 2, drain, true},
		{"an update of one of two replicas", 2, prepareUpdate, false},
		{"a stop", 1, scaleTo(0), false},
		{"scaling down", 2, scaleTo(1), false},
		{"a crash", 1, func(s *plantest.Swarm) { setStateInSlot(s, "web", 1, swarm.TaskStateFailed) }, false},
		{"a lost node", 1, func(s *plantest.Swarm) {
			plantest.Change(s, "n1", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
		}, false},
		{"a drain with the label off", 1, func(s *plantest.Swarm) {
			plantest.Change(s, "web", func(v *cluster.Service) { v.Spec.Labels[cluster.LabelQueueTimeout] = "off" })
			drain(s)
		}, false},
		{"a drain in the mode swarm", 1, func(s *plantest.Swarm) {
			plantest.Change(s, "web", func(v *cluster.Service) { v.Spec.Labels = nil })
			drain(s)
		}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newListeningService(t, c.replicas, nil, "0.0.0.0:5432")
			c.event(s)

			s.Plan(service.Planner{}) // one plan, since nodes must learn of the stop and the gap together
			if got := hasGap(s); got != c.want {
				t.Errorf("has a gap: got %t, want %t", got, c.want)
			}
		})
	}
}

func TestAGapEnds(t *testing.T) {
	for name, event := range map[string]func(*plantest.Swarm){
		"with a ready task": func(s *plantest.Swarm) { setStateOfNewTask(s, swarm.TaskStateRunning) },
		"with a stop":       scaleTo(0),
		"after its time":    func(s *plantest.Swarm) { s.Now = s.Now.Add(time.Second) },
		"if time goes back": func(s *plantest.Swarm) { s.Now = s.Now.Add(-time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newListeningService(t, 1, nil, "0.0.0.0:5432")
			prepareUpdate(s)
			s.Settle(service.Planner{})

			// The time counts from the old task's end.
			s.Now = s.Now.Add(10 * time.Second)
			endOldTask(s)

			s.Now = s.Now.Add(29 * time.Second)
			s.Settle(service.Planner{})
			if !hasGap(s) {
				t.Fatal("got no gap after 29 s, want one")
			}

			event(s)
			s.Settle(service.Planner{})
			if hasGap(s) {
				t.Error("got a gap, want none")
			}
		})
	}
}

func TestANewTaskExpectsThePortsThatAreNotKnownToBeIdle(t *testing.T) {
	for _, c := range []struct {
		name      string
		published []uint32
		sockets   []string
		want      []uint16
	}{
		{"one port is idle", []uint32{80, 443}, []string{"0.0.0.0:80"}, []uint16{80}},
		{"all ports are idle", []uint32{80}, nil, nil},
		{"only loopback", []uint32{80}, []string{"127.0.0.1:80"}, []uint16{80}},
		{"no published port", nil, []string{"[::]:5432", "127.0.0.1:81", "0.0.0.0:41000"}, []uint16{5432}},
		{"a worker", nil, nil, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newListeningService(t, 1, c.published, c.sockets...)
			scaleTo(2)(s)
			s.Settle(service.Planner{})

			if got := findNewTask(s).ExpectedPorts(); !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}
