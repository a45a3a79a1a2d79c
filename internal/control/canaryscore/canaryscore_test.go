package canaryscore

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/verdict"
)

// world has the service web on trial, with an edge on n1 and one canary on n2. The first round ends 4 s after the
// canary began to run.
type world struct {
	*plantest.Swarm
	board  Board
	end    time.Time
	silent string // a node that does not report
}

func newWorld(t *testing.T) *world {
	w := &world{Swarm: plantest.New(t)}
	w.end = w.Now.Add(4*time.Second - usage.Interval)
	w.Node("n1", func(n *cluster.Node) { n.Spec.Role, n.Level = swarm.NodeRoleManager, cluster.Level })
	w.Node("n2")

	edge := &cluster.Edge{Enabled: true}
	edge.ID = cluster.SingletonID
	w.Put(edge)
	w.Service("web", 3, func(s *cluster.Service) {
		s.Spec.Labels = map[string]string{"shoal.http": "a.test"}
		s.Canary = &cluster.Canary{StartedAt: w.Now.Add(-time.Second), Tasks: 1, Share: 0.25}
	})
	w.addCanary("c1", "n2", w.Now)
	for _, image := range []string{"old", "older"} {
		t := &cluster.Task{}
		t.ID, t.ServiceID, t.Spec = image, "web", templateOf(image)
		w.Put(t)
	}
	return w
}

func templateOf(image string) swarm.TaskSpec {
	return swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}}
}

func (w *world) service() *cluster.Service { return plantest.Get[*cluster.Service](w.Swarm, "web") }

func (w *world) addCanary(id, node string, runningAt time.Time) {
	t := &cluster.Task{Canary: true, RunningAt: runningAt}
	t.ID, t.ServiceID, t.NodeID, t.Spec = id, "web", node, w.service().Spec.TaskTemplate
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
	w.Put(t)
}

// score adds a round in which the canary had these counts, and two old versions 75 good requests each. The canary of
// an earlier trial has errors in it too.
func (w *world) score(canary usage.Drawn) verdict.Standing {
	w.end = w.end.Add(usage.Interval)
	r := Round{End: w.end, Reported: func(id string) bool { return id != w.silent }}
	if w.silent != "n1" {
		r.Requests.Span = usage.Interval
		r.Requests.Add("web", cluster.TemplateVersion(&w.service().Spec.TaskTemplate), usage.Requests{Drawn: canary})
		for image, drawn := range map[string]usage.Drawn{"old": {Requests: 75}, "older": {Requests: 75}, "gone": bad} {
			r.Requests.Add("web", cluster.TemplateVersion(new(templateOf(image))), usage.Requests{Drawn: drawn})
		}
	}

	w.board.Score(w.Store.Snapshot(), r)
	return w.board.Standing(w.service())
}

func (w *world) restartTrial(edit func(*cluster.Service)) {
	plantest.Change(w.Swarm, "web", func(s *cluster.Service) {
		s.Canary.StartedAt = w.end.Add(time.Second)
		edit(s)
	})
}

var (
	good    = usage.Drawn{Requests: 50}
	bad     = usage.Drawn{Requests: 50, Errors: 50}
	refused = usage.Drawn{Requests: 50, Errors: 50, Unreached: 50}
)

func TestTheFirstRoundCondemns(t *testing.T) {
	const want = "canaries failed 50 of 50 requests, old tasks 0 of 150"
	if got := newWorld(t).score(bad); got.Failure != want {
		t.Errorf("got %+v, want %q", got, want)
	}
}

func TestTheTimeRunsFromWhenTheCanaryDoes(t *testing.T) {
	w := newWorld(t)
	w.score(good)
	if got := w.score(good); got.Watched != 14*time.Second || got.Canary.Requests != 100 || got.NoEdge {
		t.Errorf("got %+v, want 14 s and 100 requests", got)
	}
}

func TestACanaryMustListenAfterItsWarmUp(t *testing.T) {
	w := newWorld(t)
	for range 4 {
		if got := w.score(refused); got.Failure != "" || got.Watched != 0 {
			t.Fatalf("while it starts: %+v", got)
		}
	}
	if got := w.score(refused); got.Failure == "" {
		t.Errorf("after 44 s: %+v, want a failure", got)
	}
}

func TestALostNodeIsNoFaultOfTheVersion(t *testing.T) {
	w := newWorld(t)
	w.silent = "n2"
	plantest.Change(w.Swarm, "c1", func(t *cluster.Task) { t.DesiredState = swarm.TaskStateShutdown })
	w.addCanary("c2", "n1", w.Now.Add(time.Second))
	if got := w.score(bad); got.Canary.Requests != 0 || got.Why != "a canary's node does not report" {
		t.Errorf("in the round of the loss: %+v", got)
	}

	if got := w.score(bad); got.Failure == "" {
		t.Errorf("a round later: %+v, want the replacement's failure", got)
	}
}

func TestARebootIsNoFaultOfTheVersion(t *testing.T) {
	w := newWorld(t)
	plantest.Change(w.Swarm, "c1", func(t *cluster.Task) {
		t.DesiredState, t.Status.Message = swarm.TaskStateShutdown, cluster.TaskUnwatchedMessage
	})
	w.addCanary("c2", "n1", w.Now.Add(time.Second))
	if got := w.score(bad); got.Canary.Requests != 0 {
		t.Errorf("in the round of the reboot: %+v", got)
	}

	if got := w.score(bad); got.Failure == "" {
		t.Errorf("a round later: %+v, want the replacement's failure", got)
	}
}

func TestANewPlacementHidesNoErrors(t *testing.T) {
	w := newWorld(t)
	w.score(good)
	plantest.Change(w.Swarm, "web", func(s *cluster.Service) {
		s.Spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id == n1"}}
	})
	w.addCanary("c2", "n1", w.end)
	if got := w.score(bad); got.Failure == "" {
		t.Errorf("got %+v, want a failure", got)
	}
}

func TestTheTimeStops(t *testing.T) {
	for why, edit := range map[string]func(*world){
		"no edge reports": func(w *world) { w.silent = "n1" },
		"a canary was not running": func(w *world) {
			plantest.Change(w.Swarm, "c1", func(t *cluster.Task) { t.Status.State = swarm.TaskStateStarting })
		},
		"2 canaries were not running": func(w *world) {
			plantest.Change(w.Swarm, "web", func(s *cluster.Service) { s.Canary.Tasks = 3 })
		},
	} {
		w := newWorld(t)
		before := w.score(good)
		edit(w)
		w.score(good)
		if got := w.score(good); got.Why != why || got.Watched != before.Watched || got.Stopped != 2*usage.Interval {
			t.Errorf("%s: got %+v", why, got)
		}
	}
}

func TestTheTimeRunsWithoutAnEdgeThatDraws(t *testing.T) {
	for name, edit := range map[string]func(*world){
		"disabled": func(w *world) {
			plantest.Change(w.Swarm, cluster.SingletonID, func(e *cluster.Edge) { e.Enabled = false })
		},
		"no route": func(w *world) {
			plantest.Change(w.Swarm, "web", func(s *cluster.Service) { s.Spec.Labels = nil })
		},
	} {
		w := newWorld(t)
		w.silent = "n1"
		edit(w)
		if got := w.score(good); !got.NoEdge || got.Watched == 0 {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestANewTrialInheritsNothing(t *testing.T) {
	w := newWorld(t)
	w.score(bad)
	w.restartTrial(func(*cluster.Service) {})
	if got := w.board.Standing(w.service()); got != (verdict.Standing{}) {
		t.Errorf("before its first round: %+v", got)
	}

	// The same version again: the next round still has the earlier canary's errors.
	if got := w.score(bad); got.Canary.Requests != 0 {
		t.Errorf("in its first round: %+v", got)
	}
	if got := w.score(good); got.Failure != "" || got.Canary.Requests != 50 {
		t.Errorf("in its second round: %+v", got)
	}

	w.restartTrial(func(s *cluster.Service) { s.Spec.TaskTemplate.ForceUpdate++ })
	if got := w.score(bad); got.Failure == "" {
		t.Errorf("another version's first round: %+v, want a failure", got)
	}
}

func TestEndedTrialsAreForgotten(t *testing.T) {
	w := newWorld(t)
	w.score(good)
	plantest.Change(w.Swarm, "web", func(s *cluster.Service) { s.Canary = nil })
	w.score(good)
	w.score(good)
	if len(w.board.trials) != 0 {
		t.Errorf("the board keeps %+v", w.board.trials)
	}
}

func TestAPlannedRebootStopsBothClocks(t *testing.T) {
	w := newWorld(t)
	w.Node("n3", func(n *cluster.Node) {
		n.Status.State, n.MaintenanceUntil = swarm.NodeStateDown, w.Now.Add(time.Hour)
	})
	replica := &cluster.Task{}
	replica.ID, replica.ServiceID, replica.NodeID, replica.Slot = "waiting", "web", "n3", 2
	replica.DesiredState, replica.Status.State = swarm.TaskStateRunning, swarm.TaskStateAssigned
	w.Put(replica)

	w.score(good)
	if got := w.score(good); got.Watched != 0 || got.Stopped != 0 || got.Why != "the service was rebooting" {
		t.Errorf("got %+v, want no time on either clock", got)
	}
}
