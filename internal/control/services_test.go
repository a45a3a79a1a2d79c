package control_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

func TestServicesWithoutAName(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	names := map[string]bool{"": true}
	for range 200 { // enough for random names to collide
		id := mustCreate(t, c, spec("", 1))
		svc, _ := store.Get[*cluster.Service](s.Snapshot(), id)
		if names[svc.Spec.Name] {
			t.Fatalf("service %s is named %q", id, svc.Spec.Name)
		}

		names[svc.Spec.Name] = true
	}
}

func TestChangeOfPortsCompletes(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	sw := plantest.New(t)
	sw.Store = s
	id := mustCreate(t, c, spec("web", 2, port(8080, 80)))
	sw.Settle(service.Planner{})

	update := func() *swarm.UpdateStatus {
		err := replaceSpec(t, c, spec("web", 2, port(8080, 80), port(9090, 80)), control.UpdateOptions{})
		if err != nil {
			t.Fatal(err)
		}

		sw.Settle(service.Planner{})
		return plantest.Get[*cluster.Service](sw, id).UpdateStatus
	}

	if st := update(); st == nil || st.State != swarm.UpdateStateCompleted || len(sw.Tasks(id)) != 2 {
		t.Errorf("status %+v, %d tasks", st, len(sw.Tasks(id)))
	}
	if st := update(); st != nil {
		t.Errorf("with the same ports: %+v", st)
	}
}

func TestTaskBySlot(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	sw := plantest.New(t)
	sw.Store = s
	mustCreate(t, c, spec("web", 2))
	sw.Settle(service.Planner{})

	if task, err := c.Task(t.Context(), "web.2"); err != nil || task.Slot != 2 {
		t.Errorf("web.2: %+v, %v", task, err)
	}
	if _, err := c.Task(t.Context(), "web.3"); err == nil || err.Error() != "task web.3 not found" {
		t.Errorf("web.3: %v", err)
	}

	feed, err := c.Feed(t.Context(), tasklog.LogTarget{Task: "web.2"})
	if err != nil {
		t.Fatal(err)
	}
	defer feed.Close()

	if tasks, _, err := feed.Next(t.Context()); err != nil || len(tasks) != 1 || tasks[0].Slot != 2 {
		t.Errorf("logs of web.2: %v, %v", tasks, err)
	}
}

func TestRollbackChecksCredentials(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	mustCreate(t, c, spec("web", 1))
	err := replaceSpec(t, c, spec("web", 1), control.UpdateOptions{Rollback: "previous", EncodedAuth: "!"})
	wantInvalid(t, err, "invalid X-Registry-Auth header")
}
