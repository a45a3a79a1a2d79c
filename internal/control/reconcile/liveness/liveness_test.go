package liveness_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestPlan(t *testing.T) {
	const period = liveness.DefaultPeriod
	never := time.Duration(-1)
	tests := []struct {
		name   string
		state  swarm.NodeState
		heard  time.Duration // ago
		leader time.Duration // ago
		period time.Duration // of the swarm's settings
		want   swarm.NodeState
		text   string
		again  time.Duration // from now
	}{
		{"heard just now", swarm.NodeStateReady, 0, time.Hour, 0, swarm.NodeStateReady,
			"", liveness.HeartbeatTimeout(period)},
		{"a new node is heard", "", 0, time.Hour, 0, swarm.NodeStateReady, "", liveness.HeartbeatTimeout(period)},
		{"a node comes back", swarm.NodeStateDown, time.Second, time.Hour, 0, swarm.NodeStateReady,
			"", liveness.HeartbeatTimeout(period) - time.Second},
		{"two beats missed", swarm.NodeStateReady, 2 * period, time.Hour, 0, swarm.NodeStateReady,
			"", liveness.HeartbeatTimeout(period) - 2*period},
		{"three beats missed", swarm.NodeStateReady, 3 * period, time.Hour, 0, swarm.NodeStateDown,
			"heartbeat failure", 250 * time.Millisecond},
		{"a longer period", swarm.NodeStateReady, 3 * period, time.Hour, 5 * time.Second, swarm.NodeStateReady,
			"", liveness.HeartbeatTimeout(5*time.Second) - 3*period},
		{"not heard by a new leader", swarm.NodeStateReady, never, time.Second, 0, swarm.NodeStateReady,
			"", liveness.HeartbeatTimeout(period) - time.Second},
		{"not heard by a new leader for too long", swarm.NodeStateReady, never, 3 * period, 0,
			swarm.NodeStateDown, "heartbeat failure", 250 * time.Millisecond},
		{"down and not heard by a new leader", swarm.NodeStateDown, never, time.Second,
			0, swarm.NodeStateDown, "", 250 * time.Millisecond},
		{"a leader that does not listen yet", swarm.NodeStateReady, never, never, 0,
			swarm.NodeStateReady, "", 250 * time.Millisecond},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := plantest.New(t)
			w := &cluster.Swarm{}
			w.Spec.Dispatcher.HeartbeatPeriod = tt.period
			s.Put(w)
			s.Node("a", func(n *cluster.Node) { n.Status.State = tt.state })
			s.Now = s.Now.Add(time.Hour) // the node is an hour old
			s.LeaderStart = time.Time{}
			if tt.leader >= 0 {
				s.LeaderStart = s.Now.Add(-tt.leader)
			}

			if tt.heard >= 0 {
				s.Heard["a"] = s.Now.Add(-tt.heard)
			}

			s.Settle(liveness.Planner{})
			_, _, again := s.Plan(liveness.Planner{})
			n := plantest.Get[*cluster.Node](s, "a")
			if n.Status.State != tt.want || n.Status.Message != tt.text {
				t.Errorf("%+v", n.Status)
			}

			began := s.Now
			if again.Equal(began.Add(tt.again).Truncate(time.Second)) && again.Sub(began) < tt.again {
				s.Now = again // the look that all live nodes share
				_, _, again = s.Plan(liveness.Planner{})
			}

			if got := again.Sub(began); got != tt.again {
				t.Errorf("looks again in %v, want %v", got, tt.again)
			}
		})
	}
}

func TestANodeThatJoinsHasItsTime(t *testing.T) {
	s := plantest.New(t)
	s.Node("a", func(n *cluster.Node) { n.Status.State = swarm.NodeStateUnknown })
	s.Now = time.Now().Add(time.Second)
	s.Settle(liveness.Planner{})
	if n := plantest.Get[*cluster.Node](s, "a"); n.Status.State != swarm.NodeStateUnknown {
		t.Errorf("a node that joined a second ago is %s", n.Status.State)
	}
}

// departedSwarm reports that every node has left.
type departedSwarm struct{ *plantest.Swarm }

func (departedSwarm) Gone(string) bool { return true }

func TestANodeThatSaidGoodbyeIsDownAtOnce(t *testing.T) {
	s := plantest.New(t)
	s.Node("a")
	s.Heard["a"] = s.Now
	env := reconcile.Env{Now: s.Now, NewID: s.NewID, Observed: departedSwarm{s}}
	plan := liveness.Planner{}.Plan(s.Store.Snapshot(), "a", env)
	if _, errs, err := s.Store.Propose(t.Context(), plan.Groups); err != nil || len(errs) != 1 || errs[0] != nil {
		t.Fatal(errs, err)
	}

	n := plantest.Get[*cluster.Node](s, "a")
	if n.Status.State != swarm.NodeStateDown || n.Status.Message != "the node left the swarm" {
		t.Errorf("%+v", n.Status)
	}

	if plan := (liveness.Planner{}).Plan(s.Store.Snapshot(), "a", env); len(plan.Groups) != 0 {
		t.Error("planned again")
	}
}

func TestASingleServerOutlastsAStall(t *testing.T) {
	for name, test := range map[string]struct {
		nodes   []string
		silence time.Duration
		want    swarm.NodeState
	}{
		"a stall":           {[]string{"a"}, 4 * time.Minute, swarm.NodeStateReady},
		"a hung agent":      {[]string{"a"}, 6 * time.Minute, swarm.NodeStateDown},
		"with another node": {[]string{"a", "b"}, time.Minute, swarm.NodeStateDown},
	} {
		s := plantest.New(t)
		for _, id := range test.nodes {
			s.Node(id, func(n *cluster.Node) { n.Spec.Role = swarm.NodeRoleManager })
		}
		s.Heard["a"] = s.Now
		s.Now = s.Now.Add(test.silence)

		s.Settle(liveness.Planner{})
		if got := plantest.Get[*cluster.Node](s, "a").Status.State; got != test.want {
			t.Errorf("%s: the node is %s, want %s", name, got, test.want)
		}
	}
}
