package service_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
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

// tick is like step, but also advances the store's clock, which sets the creation time of tasks.
func (r *rollout) tick(badImage string) {
	r.Helper()
	r.runAgents(badImage)
	time.Sleep(time.Second)
	r.Now = time.Now()
	r.settle()
}

// runUntil ticks until the update reaches a state. It fails if fewer than minRunning tasks run after any tick.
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

// An update that interrupts another replaces the tasks of both older versions, still one slot at a time.
func TestANewUpdateInTheMiddleOfOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollout(t, 4, swarm.UpdateConfig{Parallelism: 1, Monitor: time.Second})
		r.setImage("hello:2")
		for r.runningImages() == "4 hello:1" || r.runningImages() == "3 hello:1" {
			r.tick("")
		}

		if got := r.runningImages(); got == "4 hello:2" {
			t.Fatalf("the first update is not in progress: %s", got)
		}

		r.setImage("hello:3")
		r.runUntil(swarm.UpdateStateCompleted, 3, "")
		if got := r.runningImages(); got != "4 hello:3" {
			t.Errorf("running images: %s", got)
		}

		v := plantest.Get[*cluster.Service](r.Swarm, "web")
		if v.PreviousSpec.TaskTemplate.ContainerSpec.Image != "hello:2" {
			t.Errorf("previous image = %s, want hello:2", v.PreviousSpec.TaskTemplate.ContainerSpec.Image)
		}
	})
}

// A paused update makes no progress until the user starts another.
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
			t.Errorf("running images: %s", got)
		}
	})
}

// An update completes on the remaining nodes. Losing a node does not count as a failure of the new version.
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
				if task.NodeID == "" { // placement would skip the dead node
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
			t.Errorf("running images: %s", got)
		}

		for _, task := range r.Tasks("web") {
			if task.WantsToRun() && task.NodeID == "n2" {
				t.Errorf("task %s is on the node that died", task.ID)
			}
		}
	})
}
