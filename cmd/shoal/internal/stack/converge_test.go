package stack

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
)

// fakeSwarm serves services and their tasks, and has a clock that a test sets.
type fakeSwarm struct {
	client.APIClient
	now      time.Time
	services []*swarm.Service
	tasks    []swarm.Task
}

func (*fakeSwarm) Info(context.Context, client.InfoOptions) (client.SystemInfoResult, error) {
	return client.SystemInfoResult{}, nil
}

func (f *fakeSwarm) ServiceList(context.Context, client.ServiceListOptions) (list client.ServiceListResult, _ error) {
	for _, s := range f.services {
		s.ServiceStatus.RunningTasks = 0
		for _, t := range f.tasks {
			if t.ServiceID == s.ID && t.Status.State == swarm.TaskStateRunning {
				s.ServiceStatus.RunningTasks++
			}
		}

		list.Items = append(list.Items, *s)
	}

	return list, nil
}

func (f *fakeSwarm) TaskList(context.Context, client.TaskListOptions) (client.TaskListResult, error) {
	return client.TaskListResult{Items: f.tasks}, nil
}

// addService adds a service of one replica.
func (f *fakeSwarm) addService(name string, restart swarm.RestartPolicyCondition) *swarm.Service {
	s := &swarm.Service{ID: name, ServiceStatus: &swarm.ServiceStatus{DesiredTasks: 1}}
	s.Spec.Name = name
	s.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: restart}
	f.services = append(f.services, s)
	return s
}

// addTask adds a task that has been in a state for some time.
func (f *fakeSwarm) addTask(service string, state swarm.TaskState, age time.Duration) *swarm.Task {
	t := swarm.Task{ID: fmt.Sprint(len(f.tasks)), ServiceID: service, Slot: 1}
	t.DesiredState = swarm.TaskStateRunning
	t.Status = swarm.TaskStatus{State: state, Timestamp: f.now.Add(-age)}
	if state == swarm.TaskStateFailed {
		t.Status.Err = "exit 1"
	}

	f.tasks = append(f.tasks, t)
	return &f.tasks[len(f.tasks)-1]
}

// startWatch returns an empty swarm, and a function that looks at it and expects pending services and an error.
func startWatch(t *testing.T) (*fakeSwarm, func(pending, failure string)) {
	f := &fakeSwarm{now: time.Unix(1e9, 0)}
	w := newWatch(t.Context(), f, "s")
	w.now = func() time.Time { return f.now }
	return f, func(pending, failure string) {
		t.Helper()
		found, err := w.look(t.Context())
		got := strings.Join(slices.Sorted(maps.Keys(found)), " ")
		if got != pending || (err == nil) != (failure == "") || err != nil && !strings.Contains(err.Error(), failure) {
			t.Errorf("got pending %q and error %v, want %q and %q", got, err, pending, failure)
		}
	}
}

func TestTasksMustStayUpForTheMonitorPeriod(t *testing.T) {
	f, expect := startWatch(t)
	healthCheck := &swarm.ContainerSpec{Healthcheck: &container.HealthConfig{Test: []string{"CMD", "true"}}}
	f.addService("old", "")
	f.addTask("old", swarm.TaskStateRunning, time.Hour)
	f.addService("healthy", "").Spec.TaskTemplate.ContainerSpec = healthCheck
	f.addTask("healthy", swarm.TaskStateRunning, 0)
	f.addService("migration", swarm.RestartPolicyConditionNone)
	f.addTask("migration", swarm.TaskStateComplete, 0)
	expect("", "")

	f.addService("new", "")
	f.addTask("new", swarm.TaskStateRunning, time.Second)
	f.addService("ahead", "")
	f.addTask("ahead", swarm.TaskStateRunning, -time.Hour)
	f.addService("slow", "").Spec.UpdateConfig = &swarm.UpdateConfig{Monitor: time.Minute}
	f.addTask("slow", swarm.TaskStateRunning, time.Second)
	f.addTask("healthy", swarm.TaskStateFailed, time.Second)
	expect("ahead healthy new slow", "")

	f.now = f.now.Add(daemon.DefaultMonitorPeriod)
	expect("slow", "")
}

func TestCrashLoopEndsTheWaitOnceOthersHaveStarted(t *testing.T) {
	for state, cause := range map[swarm.TaskState]string{
		swarm.TaskStateFailed:   "service app: its tasks keep exiting: exit 1",
		swarm.TaskStateComplete: "service app: its tasks keep exiting: exit 0",
	} {
		f, expect := startWatch(t)
		f.addService("app", "")
		f.addService("db", "")
		for range 2 * crashLoopExits {
			f.addTask("app", state, 0)
			expect("app db", "")
		}

		f.addTask("db", swarm.TaskStateRunning, time.Minute)
		for range crashLoopExits {
			expect("app", "")
			f.addTask("app", state, 0)
		}

		expect("app", cause)
	}
}

func TestPausedUpdateEndsTheWait(t *testing.T) {
	f, expect := startWatch(t)
	f.addService("rolling", "").UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	f.addTask("rolling", swarm.TaskStateRunning, time.Hour)
	expect("rolling", "")

	f.addService("web", "").UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, Message: "a reason"}
	expect("web", "service web: paused: a reason")
}

func TestGlobalServiceHasNotConvergedWhileATaskWaitsToRestart(t *testing.T) {
	for _, healthyNodes := range []int{0, 2} {
		f, expect := startWatch(t)
		s := f.addService("a", "")
		s.Spec.Mode.Global, s.ServiceStatus.DesiredTasks = &swarm.GlobalService{}, uint64(healthyNodes)
		for node := range healthyNodes {
			task := f.addTask("a", swarm.TaskStateRunning, time.Hour)
			task.Slot, task.NodeID = 0, fmt.Sprint(node)
		}

		f.addTask("a", swarm.TaskStateFailed, 0).DesiredState = swarm.TaskStateShutdown
		f.addTask("a", swarm.TaskStateReady, 0).DesiredState = swarm.TaskStateReady
		expect("a", "")
	}
}

func TestCompletedGlobalServiceHasConverged(t *testing.T) {
	f, expect := startWatch(t)
	s := f.addService("a", swarm.RestartPolicyConditionNone)
	s.Spec.Mode.Global, s.ServiceStatus.DesiredTasks = &swarm.GlobalService{}, 2
	for _, node := range []string{"one", "one", "two"} {
		expect("a", "")
		task := f.addTask("a", swarm.TaskStateComplete, 0)
		task.Slot, task.NodeID = 0, node
	}

	expect("", "")
}

func TestGlobalServiceWithoutTasksMayStillGetThem(t *testing.T) {
	f, expect := startWatch(t)
	s := f.addService("a", "")
	s.Spec.Mode.Global, s.ServiceStatus.DesiredTasks, s.CreatedAt = &swarm.GlobalService{}, 0, f.now
	expect("a", "")

	f.now = f.now.Add(daemon.DefaultMonitorPeriod)
	expect("", "")
}

func TestAGlobalServiceGetsTimeForItsTasksAfterItsSteps(t *testing.T) {
	f, expect := startWatch(t)
	s := f.addService("agent", "")
	s.CreatedAt, s.Spec.Mode.Global, s.ServiceStatus.DesiredTasks = f.now, &swarm.GlobalService{}, 0
	s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	f.now = f.now.Add(time.Minute)
	expect("agent", "")

	s.UpdateStatus = nil
	expect("agent", "")

	f.now = f.now.Add(daemon.DefaultMonitorPeriod)
	expect("", "")
}
