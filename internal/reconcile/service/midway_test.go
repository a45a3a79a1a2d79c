package service_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile/plantest"
)

// running counts the tasks that run and are meant to.
func (r *rollout) running() (n int) {
	for _, t := range r.Tasks("web") {
		if t.WantsToRun() && t.Status.State == swarm.TaskStateRunning {
			n++
		}
	}
	return n
}

// tick is a turn with the store's clock, which says when tasks were made, going on as well.
func (r *rollout) tick(badImage string) {
	r.Helper()
	r.runAgents(badImage)
	time.Sleep(time.Second)
	r.At = time.Now()
	r.settle()
}

// runUntil takes turns until the update is in the state; between two of them no fewer than least tasks run.
func (r *rollout) runUntil(want swarm.UpdateState, minRunning int, badImage string) {
	r.Helper()
	for range 60 {
		if state, _ := r.status(); state == want {
			return
		}

		r.tick(badImage)
		if n := r.running(); n < minRunning {
			r.Fatalf("only %d tasks run: %s", n, r.runningImages())
		}
	}

	state, message := r.status()
	r.Fatalf("%s: %s (%s), want %s", state, message, r.runningImages(), want)
}

// TestANewUpdateInTheMiddleOfOne leaves no task of either older version, and never more than one slot at a time.
func TestANewUpdateInTheMiddleOfOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 4, swarm.UpdateConfig{Parallelism: 1, Monitor: time.Second})
		r.setImage("hello:2")
		for r.runningImages() == "4 hello:1" || r.runningImages() == "3 hello:1" {
			r.tick("")
		}

		if got := r.runningImages(); got == "4 hello:2" {
			t.Fatalf("the first update is not in the middle: %s", got)
		}

		r.setImage("hello:3")
		r.runUntil(swarm.UpdateStateCompleted, 3, "")
		if got := r.runningImages(); got != "4 hello:3" {
			t.Errorf("%s run", got)
		}

		if v := plantest.Get[*cluster.Service](r.Swarm, "web"); v.PreviousSpec.TaskTemplate.ContainerSpec.Image != "hello:2" {
			t.Errorf("the way back leads to %s", v.PreviousSpec.TaskTemplate.ContainerSpec.Image)
		}
	})
}

// TestAPausedUpdateGoesOnWithTheNextOne stands still until somebody says what to do.
func TestAPausedUpdateGoesOnWithTheNextOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 3, swarm.UpdateConfig{Parallelism: 1, Monitor: time.Second})
		r.setImage("hello:bad")
		r.runUntil(swarm.UpdateStatePaused, 2, "hello:bad")
		before := r.runningImages()
		for range 20 {
			r.tick("hello:bad")
		}

		if state, message := r.status(); state != swarm.UpdateStatePaused || r.runningImages() != before {
			t.Errorf("%s: %s, %s after %s", state, message, r.runningImages(), before)
		}

		r.setImage("hello:2")
		if state, _ := r.status(); state == swarm.UpdateStatePaused {
			t.Error("the next update did not begin")
		}

		r.runUntil(swarm.UpdateStateCompleted, 2, "")
		if got := r.runningImages(); got != "3 hello:2" {
			t.Errorf("%s run", got)
		}
	})
}

// TestAnUpdateWhileANodeDies completes on the nodes that are left: a lost node is no failure of the new version.
func TestAnUpdateWhileANodeDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 6, swarm.UpdateConfig{
			Parallelism:   1,
			Monitor:       time.Second,
			FailureAction: swarm.UpdateFailureActionRollback,
		})
		r.setImage("hello:2")
		for range 4 {
			r.tick("")
		}

		plantest.Change(r.Swarm, "n2", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
		r.settle()
		for range 60 {
			for _, task := range r.Tasks("web") {
				if task.NodeID == "" { // placement passes the node over
					plantest.Change(r.Swarm, task.ID, func(task *cluster.Task) { task.NodeID = "n1" })
				}
			}

			if state, _ := r.status(); state == swarm.UpdateStateCompleted {
				break
			}

			r.tick("")
		}

		state, message := r.status()
		if state != swarm.UpdateStateCompleted {
			t.Errorf("%s: %s", state, message)
		}

		r.runAgents("")
		if got := r.runningImages(); got != "6 hello:2" {
			t.Errorf("%s run", got)
		}

		for _, task := range r.Tasks("web") {
			if task.WantsToRun() && task.NodeID == "n2" {
				t.Errorf("task %s is on the node that died", task.ID)
			}
		}
	})
}
