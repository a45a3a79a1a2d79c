package placement_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// A privileged task stays pending until the swarm allows privileges.
func TestAnOldWorkerGetsNoTaskThatItWouldMisread(t *testing.T) {
	s := plantest.New(t)
	s.Node("old", func(n *cluster.Node) { n.Level = cluster.PreviousLevel })
	task := putTask(s, "web", func(t *cluster.Task) {
		t.Spec.ContainerSpec = &swarm.ContainerSpec{Labels: map[string]string{cluster.LabelRuntime: "runsc"}}
	})
	s.Settle(placement.Planner{})

	const want = "no suitable node (Shoal needs an upgrade on 1 node)"
	if got := plantest.Get[*cluster.Task](s, task.ID).Status.Err; got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	s.Node("new", func(n *cluster.Node) { n.Level = cluster.Level })
	s.Settle(placement.Planner{})
	if got := nodeOf(s, task); got != "new" {
		t.Errorf("the task is on %q, want new", got)
	}
}

func TestWhatTheSwarmDoesNotAllowWaits(t *testing.T) {
	s := plantest.New(t)
	s.Node("n1")
	allow := func(v string) *cluster.Swarm {
		sw := &cluster.Swarm{}
		sw.Spec.Labels = map[string]string{cluster.LabelAllowPrivileged: v}
		return sw
	}
	s.Put(allow("false"))
	for _, id := range []string{"plain", "privileged"} {
		task := &cluster.Task{}
		task.ID = id
		task.ServiceID = id
		task.DesiredState = swarm.TaskStateRunning
		task.Status.State = swarm.TaskStatePending
		if id == "privileged" {
			task.Access = &cluster.Access{Privileged: true}
		}

		s.Put(task)
	}

	s.Settle(placement.Planner{})
	if task := plantest.Get[*cluster.Task](s, "plain"); task.NodeID != "n1" {
		t.Errorf("a task that asks for nothing is %+v", task.Status)
	}

	const why = "no suitable node (devices and privileges are not allowed in this swarm, see swarm update --allow-privileged)"
	task := plantest.Get[*cluster.Task](s, "privileged")
	if task.NodeID != "" || task.Status.Err != why || task.Status.State != swarm.TaskStatePending {
		t.Errorf("a privileged task is on %q, %+v", task.NodeID, task.Status)
	}

	keys := func(old, now *cluster.Swarm) int {
		return len(placement.Planner{}.Keys(nil, store.Event{Kind: cluster.KindSwarm, Old: old, New: now}))
	}
	if keys(allow("false"), allow("true")) != 1 || keys(allow("true"), allow("true")) != 0 {
		t.Error("want a replan only when the setting changes")
	}

	plantest.Change(s, cluster.SingletonID, func(sw *cluster.Swarm) {
		sw.Spec.Labels[cluster.LabelAllowPrivileged] = "true"
	})
	s.Settle(placement.Planner{})
	if task := plantest.Get[*cluster.Task](s, "privileged"); task.NodeID != "n1" {
		t.Errorf("once allowed it is %+v", task.Status)
	}
}
