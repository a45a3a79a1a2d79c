package control_test

import (
	"context"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestLocateTask(t *testing.T) {
	s := store.New()
	store.NewLocal(s)
	const running = swarm.TaskStateRunning
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(&cluster.Swarm{}))
		svc := &cluster.Service{}
		svc.ID, svc.Spec.Name = "s1", "a.web"
		tx.Write(store.Create(svc))
		for _, x := range []struct {
			id, container  string
			slot           int
			state, desired swarm.TaskState
		}{
			{"taskold0000000000", "aaaaaaaaaaaaaaaa1", 1, swarm.TaskStateShutdown, swarm.TaskStateShutdown},
			{"taskrunning000000", "bbbbbbbbbbbbbbbb1", 1, running, running},
			{"tasknew0000000000", "", 1, swarm.TaskStatePending, running},
			{"taskended00000000", "bbbbbbbbbbbbbbbb2", 2, swarm.TaskStateFailed, swarm.TaskStateShutdown},
			{"taskwaits00000000", "", 2, swarm.TaskStatePending, running},
			{"taskalone00000000", "", 3, swarm.TaskStatePending, running},
		} {
			task := &cluster.Task{}
			task.ID = x.id
			task.ServiceID = "s1"
			task.ServiceName = "a.web"
			task.Slot = x.slot
			task.NodeID = "n1"
			task.DesiredState = x.desired
			task.Status = swarm.TaskStatus{State: x.state, Err: "no suitable node"}
			if x.container != "" {
				task.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: x.container}
			}

			tx.Write(store.Create(task))
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	c := control.New(nil)
	c.Activate(&control.Manager{NodeID: "n1", Store: s, ReadBarrier: func(context.Context) error { return nil }})
	for _, tt := range []struct {
		ref, want string // want is the task ID or part of the error
		byTask    bool
	}{
		{ref: "a.web.1", want: "taskrunning000000"},
		{ref: "a.web.2", want: "taskended00000000"},
		{ref: "a.web.3", want: "task a.web.3.taskalone00000000 has no container: it is pending: no suitable node"},
		{ref: "a.web.4", want: "No such container: a.web.4"},
		{ref: "a.web", want: "No such container: a.web"},
		{ref: "a.web.1.taskold0000000000", want: "taskold0000000000"},
		{ref: "b.web.1.taskold0000000000", want: "No such container"},
		{ref: "aaaaaaaaaaaa", want: "taskold0000000000"},
		{ref: "aaaaaaaaaaa", want: "No such container: aaaaaaaaaaa"},
		{ref: "bbbbbbbbbbbbbb", want: "Multiple IDs found with provided prefix: bbbbbbbbbbbbbb"},
		{ref: "bbbbbbbbbbbbbbbb2", want: "taskended00000000"},
		{ref: "taskrunning0", want: "taskrunning000000", byTask: true},
		{ref: "taskrunning000000", want: "taskrunning000000", byTask: true},
		{ref: "taskrunning000000", want: "No such container"},
	} {
		at, err := c.LocateTask(t.Context(), tt.ref, tt.byTask)
		if err == nil && at.TaskID != tt.want || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s is %+v, %v; want %s", tt.ref, at, err, tt.want)
		}
	}
}

func TestLocateTaskByContainerName(t *testing.T) {
	w := newUpgradedStacks(t)
	for _, stack := range []string{"shop", "bank"} {
		service := &cluster.Service{}
		service.ID, service.Spec.Name = stack+"-cache", stack+"_cache"
		service.Spec.Labels = map[string]string{cluster.LabelStack: stack, cluster.LabelContainerName: "my.redis"}
		w.put(store.Create(service))

		task := &cluster.Task{ServiceName: service.Spec.Name}
		task.ID, task.ServiceID, task.Slot, task.NodeID = stack+"-replica", service.ID, 1, "n1"
		task.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: stack + "-container"}
		w.put(store.Create(task))
	}

	if got, err := w.LocateTask(w.anna, "my.redis", true); got.ContainerID != "shop-container" {
		t.Errorf("the operator of shop got %+v and %v, want shop-container", got, err)
	}

	for name, want := range map[string]string{"my.redis": "bank_cache.1 and shop_cache.1", "cache": "No such container"} {
		if _, err := w.LocateTask(w.root, name, true); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", name, err, want)
		}
	}
}

func TestASlotsNameSkipsATaskOnALostNode(t *testing.T) {
	s := plantest.New(t)
	s.Put(&cluster.Swarm{})
	s.Node("n1", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	db := s.Service("db", 1)

	lost, next := homes.NextTask(db, 1), homes.NextTask(db, 1)
	lost.ID, lost.NodeID, lost.DesiredState = "lost", "n1", swarm.TaskStateShutdown
	lost.Status.State, lost.Status.ContainerStatus = swarm.TaskStateRunning, &swarm.ContainerStatus{ContainerID: "c"}
	next.ID, next.DesiredState = "next", swarm.TaskStateRunning
	next.Status = swarm.TaskStatus{State: swarm.TaskStatePending, Err: "its data is on n1"}
	s.Put(lost, next, &cluster.Claim{ID: next.SlotClaim(), Owner: next.ID})

	c := control.New(nil)
	c.Activate(&control.Manager{Store: s.Store, ReadBarrier: func(context.Context) error { return nil }})
	const want = "task db.1.next has no container: it is pending: its data is on n1"
	if at, err := c.LocateTask(t.Context(), "db.1", false); err == nil || err.Error() != want {
		t.Errorf("got %+v, %v; want %q", at, err, want)
	}
}
