package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// fakeSwarm serves services and their tasks, and has a clock that a test sets.
type fakeSwarm struct {
	now      time.Time
	services []*swarm.Service
	tasks    []swarm.Task
}

func (f *fakeSwarm) list() (all []Service) {
	for _, s := range f.services {
		tasks := slices.DeleteFunc(slices.Clone(f.tasks), func(t swarm.Task) bool { return t.ServiceID != s.ID })
		s.ServiceStatus.RunningTasks = 0
		for _, t := range tasks {
			if t.Status.State == swarm.TaskStateRunning {
				s.ServiceStatus.RunningTasks++
			}
		}

		all = append(all, FromAPI(*s, tasks))
	}
	return all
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
	patience := Patience{Since: f.now.Add(-time.Second), Exits: DeployExits}
	return f, func(pending, failure string) {
		t.Helper()
		var err error
		found := map[string]bool{}
		for i, v := range JudgeAll(f.list(), f.now, patience) {
			if v.State != Up {
				found[f.services[i].ID] = true
			}
			if v.State == Failed {
				err = fmt.Errorf("service %s: %s", f.services[i].ID, v.Reason)
			}
		}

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
	f.addService("slow", "").Spec.UpdateConfig = &swarm.UpdateConfig{Monitor: time.Minute}
	f.addTask("slow", swarm.TaskStateRunning, time.Second)
	f.addTask("healthy", swarm.TaskStateFailed, time.Second)
	expect("healthy new slow", "")

	f.now = f.now.Add(DefaultMonitorPeriod)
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
		for range 2 * DeployExits {
			f.addTask("app", state, 0)
			expect("app db", "")
		}

		f.now = f.now.Add(time.Minute)
		f.addTask("db", swarm.TaskStateRunning, 10*time.Second)
		for range DeployExits {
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
	expect("rolling web", "service web: paused: a reason")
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

	f.now = f.now.Add(DefaultMonitorPeriod)
	expect("", "")
}

func TestAGlobalServiceGetsTimeForItsTasksAfterItsSteps(t *testing.T) {
	f, expect := startWatch(t)
	s := f.addService("agent", "")
	s.CreatedAt, s.Spec.Mode.Global, s.ServiceStatus.DesiredTasks = f.now, &swarm.GlobalService{}, 0
	s.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStateUpdating}
	f.now = f.now.Add(time.Minute)
	expect("agent", "")

	s.UpdateStatus, s.UpdatedAt = nil, f.now
	expect("agent", "")

	f.now = f.now.Add(DefaultMonitorPeriod)
	expect("", "")
}

func TestScheduledJobIsUpWhateverItsRunsDo(t *testing.T) {
	f, expect := startWatch(t)
	s := f.addService("nightly", swarm.RestartPolicyConditionNone)
	s.Spec.Mode.ReplicatedJob = &swarm.ReplicatedJob{}
	expect("nightly", "")

	s.Spec.Labels = map[string]string{cluster.LabelSchedule: "0 3 * * *"}
	expect("", "")

	s.UpdateStatus = &swarm.UpdateStatus{
		State:   swarm.UpdateStatePaused,
		Message: "the job has ended: 1 of 1",
	}
	expect("", "")

	s.UpdateStatus.Message = "its step has failed"
	expect("nightly", "its step has failed")
}

func TestVerdictSaysWhenItChanges(t *testing.T) {
	f, _ := startWatch(t)
	f.addService("web", "")
	f.addTask("web", swarm.TaskStateRunning, time.Second)

	web := f.list()[0]
	at := Judge(web, f.now, Patience{}).ChangesAt
	before, after := Judge(web, at.Add(-1), Patience{}), Judge(web, at, Patience{})
	if before.State != Starting || after.State != Up || !after.ChangesAt.IsZero() {
		t.Errorf("got %+v and then %+v, want it up from %s", before, after, at)
	}
}

func TestCrashLoopShowsInAShortHistory(t *testing.T) {
	for history := range 3 {
		f, _ := startWatch(t)
		f.addService("web", "")
		f.addTask("web", swarm.TaskStateReady, 0)
		for range history {
			f.addTask("web", swarm.TaskStateFailed, 0)
		}

		web := f.list()[0]
		for _, task := range web.Tasks {
			task.CreatedAt = f.now
			task.Attempt += DeployExits
		}

		for age, want := range map[time.Duration]State{time.Second: Starting, blindTime: Failed} {
			if got := Judge(web, f.now, Patience{Since: f.now.Add(-age), Exits: DeployExits}); got.State != want {
				t.Errorf("a history of %d, after %s: got %+v, want %s", history, age, got, want)
			}
		}
	}
}

func TestPeriodicWorkIsUpWhileItRests(t *testing.T) {
	f, expect := startWatch(t)
	s := f.addService("dump", "")
	s.Spec.TaskTemplate.RestartPolicy.Delay = new(24 * time.Hour)
	f.addTask("dump", swarm.TaskStateComplete, time.Hour).Spec = s.Spec.TaskTemplate
	expect("", "")

	f.addTask("dump", swarm.TaskStateFailed, time.Minute).CreatedAt = f.now
	expect("dump", "")
}
