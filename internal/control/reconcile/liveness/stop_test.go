package liveness_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// stoppedSwarm has one node, n1, whose daemon has just announced its stop.
type stoppedSwarm struct {
	*plantest.Swarm
	stoppedAt   time.Time
	machineLost bool
}

func newStoppedSwarm(t *testing.T) *stoppedSwarm {
	s := &stoppedSwarm{Swarm: plantest.New(t)}
	s.Node("n1")
	s.Now = s.Now.Add(time.Minute)
	s.stoppedAt, s.Heard["n1"] = s.Now, s.Now
	return s
}

func (s *stoppedSwarm) StoppedAt(string) (time.Time, bool) { return s.stoppedAt, !s.stoppedAt.IsZero() }
func (s *stoppedSwarm) MachineLost(string) bool            { return s.machineLost }

// expectAfter lets time pass, plans twice, and checks the node's state and that the second plan is empty.
func (s *stoppedSwarm) expectAfter(d time.Duration, want swarm.NodeState) *cluster.Node {
	s.Helper()
	s.Now = s.Now.Add(d)
	env := s.Env()
	env.Observed = s
	if _, _, err := s.Store.Propose(s.Context(), liveness.Planner{}.Plan(s.Store.Snapshot(), "n1", env).Groups); err != nil {
		s.Fatal(err)
	}

	n, _ := store.Get[*cluster.Node](s.Store.Snapshot(), "n1")
	if again := (liveness.Planner{}).Plan(s.Store.Snapshot(), "n1", env); n.Status.State != want || again.Groups != nil {
		s.Fatalf("after %v: got %+v and then the plan %v, want %s and none", d, n.Status, again.Groups, want)
	}
	return n
}

func TestAStoppedDaemonIsWaitedFor(t *testing.T) {
	const stopped, down = swarm.NodeStateDisconnected, swarm.NodeStateDown
	for name, script := range map[string]func(*stoppedSwarm, *cluster.Node){
		"for two minutes": func(s *stoppedSwarm, _ *cluster.Node) {
			s.expectAfter(119*time.Second, stopped)
			s.expectAfter(time.Second, down)
		},
		"no longer by a new leader": func(s *stoppedSwarm, _ *cluster.Node) {
			s.stoppedAt, s.LeaderStart = time.Time{}, s.Now.Add(time.Minute)
			clear(s.Heard)
			s.expectAfter(119*time.Second, stopped)
			s.expectAfter(time.Second, down)
		},
		"until it is back": func(s *stoppedSwarm, _ *cluster.Node) {
			s.stoppedAt, s.Heard["n1"] = time.Time{}, s.Now.Add(time.Minute)
			s.expectAfter(time.Minute, swarm.NodeStateReady)
			s.expectAfter(6*time.Second, down)
		},
		"until its machine is lost": func(s *stoppedSwarm, _ *cluster.Node) {
			s.machineLost = true
			s.expectAfter(6*time.Second, down)
		},
		"until it is drained": func(s *stoppedSwarm, n *cluster.Node) {
			n = n.Clone().(*cluster.Node)
			n.Spec.Availability = swarm.NodeAvailabilityDrain
			s.Put(n)
			s.expectAfter(time.Second, stopped)
			s.expectAfter(5*time.Second, down)
		},
		"except under a lease": func(s *stoppedSwarm, _ *cluster.Node) {
			s.Put(
				&cluster.Volume{ID: "v-leased", Name: "leased", Home: "n1", Lease: "1"},
				&cluster.Volume{ID: "v-beside", Name: "beside", Home: "n1"},
				&cluster.Volume{ID: "v-free", Name: "free", Home: "n1"},
				taskWithVolumes("t-leased", "leased", "beside"), taskWithVolumes("t-free", "free"))
			if n := s.expectAfter(time.Second, stopped); n.IsDownFor("t-leased") {
				s.Error("a restart of one second loses the leased task")
			}

			got, want := s.expectAfter(5*time.Second, stopped).Stop.Lost, []string{"t-leased", "v-beside", "v-leased"}
			if !slices.Equal(got, want) {
				s.Errorf("got %v as lost, want %v", got, want)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStoppedSwarm(t)
			script(s, s.expectAfter(0, stopped))
		})
	}
}

func taskWithVolumes(id string, names ...string) *cluster.Task {
	t := &cluster.Task{}
	t.ID, t.NodeID = id, "n1"
	t.Status.State = swarm.TaskStateRunning
	t.Spec.ContainerSpec = &swarm.ContainerSpec{}
	for _, name := range names {
		t.Spec.ContainerSpec.Mounts = append(t.Spec.ContainerSpec.Mounts, mount.Mount{Type: mount.TypeVolume, Source: name})
	}
	return t
}

func TestANodeThatIsTooOldKeepsItsTasks(t *testing.T) {
	for want, end := range map[swarm.NodeState]func(*stoppedSwarm, *cluster.Node){
		swarm.NodeStateReady: func(s *stoppedSwarm, n *cluster.Node) { n.Level, s.Heard["n1"] = cluster.Level, s.Now },
		swarm.NodeStateDown: func(_ *stoppedSwarm, n *cluster.Node) {
			n.Spec.Availability = swarm.NodeAvailabilityDrain
		},
	} {
		s := newStoppedSwarm(t)
		s.stoppedAt = time.Time{}
		clear(s.Heard)
		plantest.Change(s.Swarm, "n1", func(n *cluster.Node) { n.Level = cluster.PreviousLevel - 1 })
		if n := s.expectAfter(time.Hour, swarm.NodeStateDisconnected); !strings.Contains(n.Status.Message, "shoal setup") {
			t.Errorf("got the message %q, want it to say what to do", n.Status.Message)
		}

		plantest.Change(s.Swarm, "n1", func(n *cluster.Node) { end(s, n) })
		s.expectAfter(0, want)
	}
}

func TestANodeOfAnOldBackupGoesDown(t *testing.T) {
	s := newStoppedSwarm(t)
	s.stoppedAt = time.Time{}
	clear(s.Heard)
	plantest.Change(s.Swarm, "n1", func(n *cluster.Node) {
		n.Level, n.Status.Message = cluster.PreviousLevel-1, cluster.NodeUnheardMessage
	})
	s.expectAfter(time.Minute, swarm.NodeStateDown)
}
