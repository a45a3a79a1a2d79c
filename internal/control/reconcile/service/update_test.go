package service_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// rollout is a fixture for updating the service "web" on simulated nodes.
type rollout struct {
	*plantest.Swarm
}

func newRollout(t testing.TB, replicas uint64, c swarm.UpdateConfig, change ...func(*cluster.Service)) *rollout {
	r := &rollout{plantest.New(t)}
	for _, n := range []string{"n1", "n2", "n3"} {
		r.Node(n)
	}

	r.Service("web", replicas, func(v *cluster.Service) {
		back := c
		v.Spec.UpdateConfig, v.Spec.RollbackConfig = &c, &back
		delay := time.Duration(0)
		v.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Delay: &delay}
		for _, f := range change {
			f(v)
		}
	})
	r.settle()
	r.runAgents("")
	r.settle()
	return r
}

// settle plans until nothing changes, without advancing time.
func (r *rollout) settle() {
	r.Helper()
	r.Settle(service.Planner{}, reap.Planner{})
}

// setImage updates the service's image, as package control does.
func (r *rollout) setImage(name string) {
	r.Helper()
	plantest.Change(r.Swarm, "web", func(v *cluster.Service) {
		prev := v.Clone().(*cluster.Service).Spec
		v.PreviousSpec, v.UpdateStatus = &prev, nil
		v.Spec.TaskTemplate.ContainerSpec.Image = name
	})
	r.settle()
}

// runAgents moves every task to its desired state, but rejects those with badImage when they are due to start.
func (r *rollout) runAgents(badImage string) {
	r.Helper()
	for _, t := range r.Tasks("web") {
		to := t.Status.State
		switch {
		case t.Ended():
		case !t.WantsToRun():
			to = swarm.TaskStateShutdown
		case t.DesiredState == swarm.TaskStateReady:
			to = swarm.TaskStateReady
		case badImage != "" && t.Spec.ContainerSpec.Image == badImage:
			to = swarm.TaskStateRejected
		default:
			to = swarm.TaskStateRunning
		}

		r.setState(t, to)
	}
}

func (r *rollout) setState(t *cluster.Task, to swarm.TaskState) {
	r.Helper()
	if t.Status.State == to {
		return
	}

	plantest.Change(r.Swarm, t.ID, func(t *cluster.Task) {
		if t.NodeID == "" {
			t.NodeID = fmt.Sprintf("n%d", 1+t.Slot%3)
		}

		st := t.Status
		st.State = to
		t.SetStatus(st, r.Now)
	})
}

// step runs the agents, advances time by a second and plans.
func (r *rollout) step(badImage string) {
	r.Helper()
	r.runAgents(badImage)
	r.Now = r.Now.Add(time.Second)
	r.settle()
}

// runningImages counts the serving tasks by image, as in "2 hello:1, 1 hello:2".
func (r *rollout) runningImages() string {
	n := map[string]int{}
	for _, t := range r.Tasks("web") {
		if t.WantsToRun() && t.Status.State == swarm.TaskStateRunning {
			n[t.Spec.ContainerSpec.Image]++
		}
	}

	var out []string
	for _, k := range slices.Sorted(maps.Keys(n)) {
		out = append(out, fmt.Sprintf("%d %s", n[k], k))
	}

	return strings.Join(out, ", ")
}

func (r *rollout) status() (swarm.UpdateState, string) {
	r.Helper()
	st := plantest.Get[*cluster.Service](r.Swarm, "web").UpdateStatus
	if st == nil {
		return "", ""
	}
	return st.State, st.Message
}

// want lists the running tasks right after the update is requested, and then after each second.
func TestRollout(t *testing.T) {
	c := func(f func(*swarm.UpdateConfig)) swarm.UpdateConfig {
		c := swarm.UpdateConfig{Parallelism: 1, Monitor: time.Second}
		f(&c)
		return c
	}
	tests := []struct {
		name   string
		config swarm.UpdateConfig
		bad    bool
		want   []string
		state  swarm.UpdateState
		says   string
	}{
		{"one after the other, stop first", c(func(*swarm.UpdateConfig) {}), false,
			[]string{"3 hello:1", "2 hello:1", "2 hello:1", "2 hello:1, 1 hello:2", "1 hello:1, 1 hello:2",
				"1 hello:1, 1 hello:2", "1 hello:1, 2 hello:2", "2 hello:2"},
			swarm.UpdateStateUpdating, "update in progress"},
		{"all at once", c(func(c *swarm.UpdateConfig) { c.Parallelism = 0 }), false,
			[]string{"3 hello:1", "", "", "3 hello:2"}, swarm.UpdateStateCompleted, "update completed"},
		{"two at once", c(func(c *swarm.UpdateConfig) { c.Parallelism = 2 }), false,
			[]string{"3 hello:1", "1 hello:1", "1 hello:1", "1 hello:1, 2 hello:2", "2 hello:2"},
			swarm.UpdateStateUpdating, "update in progress"},
		{"start first", c(func(c *swarm.UpdateConfig) {
			c.Parallelism, c.Order = 0, swarm.UpdateOrderStartFirst
		}), false,
			[]string{"3 hello:1", "3 hello:2"}, swarm.UpdateStateCompleted, "update completed"},
		{"with a delay", c(func(c *swarm.UpdateConfig) {
			c.Order, c.Delay = swarm.UpdateOrderStartFirst, 3*time.Second
		}), false,
			[]string{"3 hello:1", "2 hello:1, 1 hello:2", "2 hello:1, 1 hello:2",
				"2 hello:1, 1 hello:2", "1 hello:1, 2 hello:2"},
			swarm.UpdateStateUpdating, "update in progress"},
		{"completes after the monitor period", c(func(c *swarm.UpdateConfig) {
			c.Parallelism = 0
			c.Order = swarm.UpdateOrderStartFirst
			c.Monitor = 3 * time.Second
		}), false,
			[]string{"3 hello:1", "3 hello:2", "3 hello:2"}, swarm.UpdateStateUpdating, "update in progress"},
		{"fails and pauses", c(func(*swarm.UpdateConfig) {}), true,
			[]string{"3 hello:1", "2 hello:1", "2 hello:1", "2 hello:1", "2 hello:1"},
			swarm.UpdateStatePaused, "update paused due to failure or early termination of task id"},
		{"fails and continues", c(func(c *swarm.UpdateConfig) {
			c.FailureAction = swarm.UpdateFailureActionContinue
		}), true,
			[]string{"3 hello:1", "2 hello:1", "2 hello:1", "2 hello:1", "1 hello:1", "1 hello:1", "1 hello:1",
				"", "", "", ""},
			swarm.UpdateStateCompleted, "update completed"},
		{"one of three may fail", c(func(c *swarm.UpdateConfig) { c.MaxFailureRatio = 0.4 }), true,
			[]string{"3 hello:1", "2 hello:1", "2 hello:1", "2 hello:1", "1 hello:1", "1 hello:1", "1 hello:1"},
			swarm.UpdateStatePaused, "update paused due to failure or early termination of task id"},
		{"fails and rolls back", c(func(c *swarm.UpdateConfig) {
			c.FailureAction = swarm.UpdateFailureActionRollback
		}), true,
			[]string{"3 hello:1", "2 hello:1", "2 hello:1", "2 hello:1", "3 hello:1", "3 hello:1"},
			swarm.UpdateStateRollbackCompleted, "rollback completed"},
		{"fails and rolls back, start first", c(func(c *swarm.UpdateConfig) {
			c.FailureAction = swarm.UpdateFailureActionRollback
			c.Order = swarm.UpdateOrderStartFirst
			c.Parallelism = 0
		}), true, []string{"3 hello:1", "3 hello:1", "3 hello:1"},
			swarm.UpdateStateRollbackCompleted, "rollback completed"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := newRollout(t, 3, tt.config)
			badImage := ""
			if tt.bad {
				badImage = "hello:2"
			}

			r.setImage("hello:2")
			got := []string{r.runningImages()}
			for range len(tt.want) - 1 {
				r.step(badImage)
				got = append(got, r.runningImages())
			}

			if d := cmp.Diff(tt.want, got); d != "" {
				t.Error(d)
			}

			if state, message := r.status(); state != tt.state || !strings.HasPrefix(message, tt.says) {
				t.Errorf("%s: %s, want %s: %s", state, message, tt.state, tt.says)
			}
		})
	}
}

// A stop-first rollback does not stop the stand-ins left by a start-first update.
func TestGoesBackToTheTaskThatRuns(t *testing.T) {
	r := newRollout(t, 3, swarm.UpdateConfig{
		Monitor:       time.Second,
		Order:         swarm.UpdateOrderStartFirst,
		FailureAction: swarm.UpdateFailureActionRollback,
	})
	plantest.Change(r.Swarm, "web", func(v *cluster.Service) {
		v.Spec.RollbackConfig.Order = swarm.UpdateOrderStopFirst
	})
	before := map[string]bool{}
	for _, t := range r.Tasks("web") {
		before[t.ID] = true
	}

	r.setImage("hello:2")
	for range 4 {
		r.step("hello:2")
		if got := r.runningImages(); got != "3 hello:1" {
			t.Errorf("running images: %s", got)
		}
	}

	for _, task := range r.Tasks("web") {
		if task.WantsToRun() && !before[task.ID] {
			t.Errorf("task %s is new", task.ID)
		}
	}

	if state, _ := r.status(); state != swarm.UpdateStateRollbackCompleted {
		t.Errorf("%s", state)
	}
}

// A task's exit counts as a failure of the update only within the monitor period.
func TestMonitorPeriod(t *testing.T) {
	for ran, want := range map[time.Duration]swarm.UpdateState{
		2 * time.Second: swarm.UpdateStatePaused,
		6 * time.Second: swarm.UpdateStateUpdating,
	} {
		t.Run(ran.String(), func(t *testing.T) {
			r := newRollout(t, 2, swarm.UpdateConfig{Parallelism: 1, Delay: time.Hour, Monitor: 4 * time.Second})
			r.setImage("hello:2")
			for range 3 {
				r.step("")
			}

			for _, task := range r.Tasks("web") {
				if task.Spec.ContainerSpec.Image == "hello:2" && !task.Ended() {
					r.Now = task.RunningAt.Add(ran)
					r.setState(task, swarm.TaskStateFailed)
				}
			}

			r.settle()
			if state, message := r.status(); state != want {
				t.Errorf("%s: %s, want %s", state, message, want)
			}
		})
	}
}

// Failures are counted even with a task history limit of 0, and an automatic rollback keeps the ports.
func TestFailuresWithoutHistory(t *testing.T) {
	c := swarm.UpdateConfig{Parallelism: 1, MaxFailureRatio: 0.4, FailureAction: swarm.UpdateFailureActionRollback}
	r := newRollout(t, 3, c)
	none := int64(0)
	s := &cluster.Swarm{}
	s.Spec.Orchestration.TaskHistoryRetentionLimit = &none
	r.Put(s)
	plantest.Change(r.Swarm, "web", func(v *cluster.Service) {
		prev := v.Clone().(*cluster.Service).Spec
		v.PreviousSpec, v.UpdateStatus = &prev, nil
		v.Spec.TaskTemplate.ContainerSpec.Image = "hello:2"
		hour := time.Hour // a long restart delay, so that each slot fails only once
		v.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Delay: &hour}
		v.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{
			TargetPort:    80,
			PublishedPort: 8080,
			PublishMode:   swarm.PortConfigPublishModeHost,
		}}}
		v.Spec.Labels = map[string]string{"a": "b"}
	})
	r.settle()
	for range 20 {
		r.step("hello:2")
	}

	state, message := r.status()
	if state != swarm.UpdateStateRollbackCompleted {
		t.Errorf("%s: %s", state, message)
	}

	v := plantest.Get[*cluster.Service](r.Swarm, "web")
	if v.Spec.TaskTemplate.ContainerSpec.Image != "hello:1" || v.Spec.EndpointSpec == nil || v.Spec.Labels != nil ||
		v.PreviousSpec != nil {
		t.Errorf("%+v", v.Spec)
	}

	if got := r.runningImages(); got != "3 hello:1" {
		t.Error(got)
	}

	for _, task := range r.Tasks("web") {
		if task.Ended() {
			t.Errorf("task %s is kept", task.ID)
		}
	}
}
