package service_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// drain drains the node of the service's first task, and returns that task.
func (r *rollout) drain() *cluster.Task {
	old := r.Tasks("web")[0]
	plantest.Change(r.Swarm, old.NodeID, func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityDrain })
	r.settle()
	return old
}

func (r *rollout) wantKept(old *cluster.Task, want bool) {
	r.Helper()
	if got := plantest.Get[*cluster.Task](r.Swarm, old.ID).WantsToRun(); got != want {
		r.Fatalf("the old task stays: got %t, want %t; tasks %q", got, want, describeTasks(r.Swarm, "web"))
	}
}

// changeSuccessor changes the only task that may start.
func (r *rollout) changeSuccessor(change func(*cluster.Task)) {
	r.Helper()
	for _, t := range r.mayRun() {
		if !t.HasStarted() {
			plantest.Change(r.Swarm, t.ID, change)
			return
		}
	}
	r.Fatalf("got the tasks %q, want one that may start", describeTasks(r.Swarm, "web"))
}

func TestADrainKeepsAStartFirstTaskWhileItsSuccessorStarts(t *testing.T) {
	reach := func(state swarm.TaskState) func(*rollout) {
		return func(r *rollout) {
			r.changeSuccessor(func(t *cluster.Task) {
				t.NodeID = "n1"
				t.SetStatus(swarm.TaskStatus{State: state}, r.Now)
			})
		}
	}

	for name, end := range map[string]func(*rollout){
		"the successor runs":           reach(swarm.TaskStateRunning),
		"the successor fails":          reach(swarm.TaskStateFailed),
		"the successor is never ready": func(r *rollout) { r.Now = r.Now.Add(cluster.DefaultReadyTimeout) },
		"no node takes the successor": func(r *rollout) {
			r.changeSuccessor(func(t *cluster.Task) { t.Status.Err = "no suitable node" })
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRollout(t, 1, swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst})
			old := r.drain()
			r.Now = r.Now.Add(time.Minute)
			r.settle()
			r.wantKept(old, true)

			end(r)
			r.settle()
			r.wantKept(old, false)
			if status := plantest.Get[*cluster.Service](r.Swarm, "web").UpdateStatus; status != nil {
				t.Errorf("got the update %+v, want none", status)
			}
		})
	}
}

func TestAnUpdateDuringADrainKeepsTheOldTask(t *testing.T) {
	r := newRollout(t, 1, swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst})
	old := r.drain()
	r.setImage("hello:2")
	r.wantKept(old, true)

	r.changeSuccessor(func(t *cluster.Task) { t.NodeID = "n1" })
	r.step("")
	r.wantKept(old, false)
	if got := r.runningImages(); got != "1 hello:2" {
		t.Errorf("got %q, want one task of hello:2", got)
	}
}

func TestADrainStopsOtherTasksAtOnce(t *testing.T) {
	never := withRestartPolicy(func(p *swarm.RestartPolicy) { p.Condition = swarm.RestartPolicyConditionNone })
	startFirst := swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}

	for name, r := range map[string]*rollout{
		"stop-first":      newRollout(t, 1, swarm.UpdateConfig{Order: swarm.UpdateOrderStopFirst}),
		"global":          newRollout(t, 1, startFirst, global),
		"never restarted": newRollout(t, 1, startFirst, never),
	} {
		t.Run(name, func(t *testing.T) {
			r.TB = t
			r.wantKept(r.drain(), false)
		})
	}
}
