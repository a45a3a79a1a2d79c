package control_test

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func specWithMode(name string, m swarm.ServiceMode) swarm.ServiceSpec {
	s := spec(name, 0)
	s.Mode = m
	return s
}

func uint64Ptr(n uint64) *uint64 { return &n }

func TestModesAreFilledIn(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	for name, tc := range map[string]struct{ in, want swarm.ServiceMode }{
		"none": {swarm.ServiceMode{}, swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: uint64Ptr(1)}}},
		"replicated": {swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}},
			swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: uint64Ptr(1)}}},
		"global": {swarm.ServiceMode{Global: &swarm.GlobalService{}},
			swarm.ServiceMode{Global: &swarm.GlobalService{}}},
		"job": {swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}},
			swarm.ServiceMode{
				ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: uint64Ptr(1), TotalCompletions: uint64Ptr(1)},
			}},
		"concurrent": {swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: uint64Ptr(3)}},
			swarm.ServiceMode{
				ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: uint64Ptr(3), TotalCompletions: uint64Ptr(3)},
			}},
		"total": {swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{TotalCompletions: uint64Ptr(3)}},
			swarm.ServiceMode{
				ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: uint64Ptr(1), TotalCompletions: uint64Ptr(3)},
			}},
	} {
		mustCreate(t, c, specWithMode(name, tc.in))
		svc, err := c.Service(t.Context(), name, false)
		if err != nil {
			t.Fatal(err)
		}

		if d := cmp.Diff(tc.want, svc.Spec.Mode); d != "" {
			t.Errorf("%s: %s", name, d)
		}

		job := tc.want.ReplicatedJob != nil
		if (svc.JobStatus != nil) != job || job && svc.JobStatus.LastExecution.IsZero() {
			t.Errorf("%s: job status %+v", name, svc.JobStatus)
		}
	}
}

func TestAModeNeverChanges(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	mustCreate(t, c, specWithMode("web", swarm.ServiceMode{Global: &swarm.GlobalService{}}))
	svc, err := c.Service(t.Context(), "web", false)
	if err != nil {
		t.Fatal(err)
	}

	_, err = c.UpdateService(t.Context(), "web", svc.Version.Index, spec("web", 3), control.UpdateOptions{})
	if !errdefs.IsNotImplemented(err) || err.Error() != "service mode change is not allowed" {
		t.Error(err)
	}
}

// Every update of a job starts a run, even a no-op or a rollback. An inspected spec can be sent back unchanged.
func TestAnUpdateRunsAJobAgain(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	mustCreate(t, c,
		specWithMode("web", swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{TotalCompletions: uint64Ptr(3)}}))
	last := swarm.JobStatus{}
	for i, o := range []control.UpdateOptions{{}, {}, {Rollback: "previous"}} {
		svc, err := c.Service(t.Context(), "web", true)
		if err != nil {
			t.Fatal(err)
		}

		if svc.JobStatus.JobIteration.Index != uint64(i) || svc.JobStatus.LastExecution.Before(last.LastExecution) ||
			svc.UpdateStatus != nil {
			t.Errorf("run %d: %+v, %+v", i, svc.JobStatus, svc.UpdateStatus)
		}

		last = *svc.JobStatus
		if _, err := c.UpdateService(t.Context(), "web", svc.Version.Index, svc.Spec, o); err != nil {
			t.Fatal(err)
		}
	}

	svc, err := c.Service(t.Context(), "web", false)
	if err != nil || svc.JobStatus.JobIteration.Index != 3 || svc.UpdateStatus != nil {
		t.Errorf("%+v %v", svc, err)
	}

	sp := svc.Spec
	sp.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1}
	_, err = c.UpdateService(t.Context(), "web", svc.Version.Index, sp, control.UpdateOptions{})
	if !errdefs.IsInvalidArgument(err) || err.Error() != "Jobs may not have an update config" {
		t.Error(err)
	}
}

// As in Docker, lists show the defaults that Swarm stores.
func TestStoredDefaults(t *testing.T) {
	c, _ := controltest.New(t, fakeRegistry{})
	sp := spec("web", 1)
	sp.UpdateConfig = &swarm.UpdateConfig{Parallelism: 2}
	sp.RollbackConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
	sp.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80, PublishedPort: 8080}}} // as docker-py sends it
	mustCreate(t, c, sp)
	list, err := c.Services(t.Context(), nil, false)
	if err != nil || len(list) != 1 {
		t.Fatal(list, err)
	}

	got := list[0].Spec
	if u := got.UpdateConfig; u.FailureAction != "pause" || u.Order != "stop-first" || u.Parallelism != 2 {
		t.Errorf("update config %+v", u)
	}

	if u := got.RollbackConfig; u.FailureAction != "pause" || u.Order != "start-first" {
		t.Errorf("rollback config %+v", u)
	}

	if e := got.EndpointSpec; e.Mode != "vip" || e.Ports[0].Protocol != "tcp" || e.Ports[0].PublishMode != "ingress" {
		t.Errorf("endpoint %+v", e)
	}

	if sp.UpdateConfig.Order != "" || sp.EndpointSpec.Ports[0].Protocol != "" {
		t.Error("the caller's specification was changed")
	}
}

func TestServiceStatus(t *testing.T) {
	c, s := controltest.New(t, fakeRegistry{})
	addTask := func(service string, slot int, node string, state, desired swarm.TaskState, run int) {
		rec := &cluster.Task{ServiceName: service, Global: node != ""}
		rec.ID = cluster.NewID()
		rec.ServiceID = service
		rec.Slot = slot
		rec.NodeID = "node1id"
		if node != "" {
			rec.NodeID = node
		}

		rec.Status.State, rec.DesiredState = state, desired
		if run >= 0 {
			rec.JobIteration = &swarm.Version{Index: uint64(run)}
		}

		_, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(rec)); return nil })
		if err != nil {
			t.Fatal(err)
		}
	}
	g := mustCreate(t, c, specWithMode("global", swarm.ServiceMode{Global: &swarm.GlobalService{}}))
	addTask(g, 0, "node1id", "running", "running", -1)
	addTask(g, 0, "node2id", "pending", "running", -1)
	addTask(g, 0, "node3id", "shutdown", "shutdown", -1)
	addTask(g, 0, "node1id", "failed", "shutdown", -1)
	j := mustCreate(t, c, specWithMode("job", swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{
		TotalCompletions: uint64Ptr(5),
		MaxConcurrent:    uint64Ptr(2),
	}}))
	addTask(j, 0, "", "complete", "complete", 0)
	addTask(j, 0, "", "complete", "shutdown", 0) // on a node that was presumed lost
	addTask(j, 1, "", "complete", "complete", 0)
	addTask(j, 2, "", "running", "complete", 0)
	addTask(j, 3, "", "running", "shutdown", 7) // from another run
	addTask(j, 0, "", "complete", "shutdown", 7)
	gj := mustCreate(t, c, specWithMode("globaljob", swarm.ServiceMode{GlobalJob: &swarm.GlobalJob{}}))
	addTask(gj, 0, "node1id", "complete", "complete", 0)
	addTask(gj, 0, "node2id", "preparing", "complete", 0)
	list, err := c.Services(t.Context(), nil, true)
	if err != nil {
		t.Fatal(err)
	}

	got := map[string]swarm.ServiceStatus{}
	for _, v := range list {
		got[v.Spec.Name] = *v.ServiceStatus
	}

	want := map[string]swarm.ServiceStatus{
		"global":    {RunningTasks: 1, DesiredTasks: 2},
		"job":       {RunningTasks: 1, DesiredTasks: 2, CompletedTasks: 2},
		"globaljob": {DesiredTasks: 1, CompletedTasks: 1},
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}

	tasks, err := c.Tasks(t.Context(), map[string][]string{"service": {"global"}, "name": {g + ".node2id."}})
	if err != nil || len(tasks) != 1 || !strings.HasPrefix(tasks[0].NodeID, "node2id") {
		t.Errorf("%+v %v", tasks, err)
	}

	tasks, err = c.Tasks(t.Context(), map[string][]string{"service": {"job"}, "desired-state": {"running"}})
	if err != nil || len(tasks) != 0 {
		t.Errorf("tasks of a job count as running: %+v %v", tasks, err)
	}
}
