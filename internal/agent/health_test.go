package agent_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func taskWithHealthCheck() *cluster.Task {
	t := newTask("a", 0)
	t.Spec.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "x"}}
	return t
}

func TestATaskRunsOnceItIsHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(taskWithHealthCheck())
		f.waitUntil("the container runs", func() bool { return f.eng.running() == 1 })
		settle(time.Minute)
		c := f.eng.get(containerName("a"))
		st := f.status("a")
		if st.State != swarm.TaskStateStarting || st.Message != "starting" || st.ContainerStatus.ContainerID != c.id ||
			st.ContainerStatus.PID != c.state.Pid {
			t.Errorf("before it is healthy: %+v %+v", st, st.ContainerStatus)
		}

		f.eng.setHealth(containerName("a"), container.Healthy)
		st = f.waitForState("a", swarm.TaskStateRunning)
		if st.Message != "started" || st.ContainerStatus.ContainerID != c.id || st.ContainerStatus.PID != c.state.Pid {
			t.Errorf("healthy: %+v %+v", st, st.ContainerStatus)
		}

		settle(time.Minute)
		f.setDesired("a", swarm.TaskStateShutdown)
		f.waitForState("a", swarm.TaskStateShutdown)
	})
}

// Tasks that wait for their health check do not block other tasks from starting.
func TestUnhealthyTasksHoldNobodyUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		for _, id := range []string{"t1", "t2", "t3", "t4", "t5", "t6"} {
			task := taskWithHealthCheck()
			task.ID = id
			f.createTasks(task)
		}

		f.waitUntil("all containers run", func() bool { return f.eng.running() == 6 })
	})
}

func TestAnUnhealthyTaskWithRestartNoKeepsRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		task := taskWithHealthCheck()
		task.Labels = map[string]string{cluster.LabelCompatMode: "compose"}
		task.Spec.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
		f.createTasks(task)
		f.waitUntil("the container runs", func() bool { return f.eng.running() == 1 })

		for _, health := range []container.HealthStatus{container.Healthy, container.Unhealthy, container.Healthy} {
			f.eng.setHealth(containerName("a"), health)
			settle(time.Hour)
			got := f.task("a")
			if got.Status.State != swarm.TaskStateRunning || got.IsUnhealthy() != (health == container.Unhealthy) {
				t.Fatalf("while %s: got a %s task with the finding %+v", health, got.Status.State, got.Finding)
			}
		}
	})
}

func TestUnhealthy(t *testing.T) {
	for _, tc := range []struct {
		name    string
		healthy bool // the container is healthy at first
		code    int  // exit code when stopped
		err     string
	}{
		{"while it starts", false, 143, "task: non-zero exit (143): dockerexec: unhealthy container"},
		{"while it runs", true, 137, "task: non-zero exit (137): dockerexec: unhealthy container"},
		{"and stops well", true, 0, "task: dockerexec: unhealthy container"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.eng.stopCode = tc.code
				f.startAgent()
				f.createTasks(taskWithHealthCheck())
				f.waitUntil("the container runs", func() bool { return f.eng.running() == 1 })
				if tc.healthy {
					f.eng.setHealth(containerName("a"), container.Healthy)
					f.waitForState("a", swarm.TaskStateRunning)
				}

				// Transient engine errors do not affect the outcome.
				fails := 3
				f.eng.setFaults(func(method, _ string) error {
					if method == "Stop" && fails > 0 {
						fails--
						return errors.New("no")
					}

					return nil
				})
				f.eng.setHealth(containerName("a"), container.Unhealthy)
				st := f.waitForState("a", swarm.TaskStateFailed)
				if st.Err != tc.err || st.ContainerStatus.ExitCode != tc.code {
					t.Errorf("%q, %+v", st.Err, st.ContainerStatus)
				}

				c := f.eng.get(containerName("a"))
				if c.state.Running || c.timeout == nil || *c.timeout != 10*time.Second {
					t.Errorf("stopped with %v: %+v", c.timeout, c.state)
				}
			})
		})
	}
}

// A container that exits before it is healthy fails with its own exit code.
func TestEndsBeforeItIsHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(taskWithHealthCheck())
		f.waitUntil("the container runs", func() bool { return f.eng.running() == 1 })
		f.eng.exit(containerName("a"), container.State{ExitCode: 4})
		if st := f.waitForState("a", swarm.TaskStateFailed); st.Err != "task: non-zero exit (4)" {
			t.Errorf("%q", st.Err)
		}
	})
}

// A restarted agent picks up health changes that happened while it was down.
func TestHealthWhileAway(t *testing.T) {
	for _, tc := range []struct {
		name          string
		before, after container.HealthStatus
		want          swarm.TaskState
	}{
		{"still starting", container.Starting, container.Starting, swarm.TaskStateStarting},
		{"became healthy", container.Starting, container.Healthy, swarm.TaskStateRunning},
		{"became unhealthy", container.Starting, container.Unhealthy, swarm.TaskStateFailed},
		{"stays healthy", container.Healthy, container.Healthy, swarm.TaskStateRunning},
		{"ran and became unhealthy", container.Healthy, container.Unhealthy, swarm.TaskStateFailed},
		{"probed anew", container.Healthy, container.Starting, swarm.TaskStateRunning},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				stop := f.startAgent()
				f.createTasks(taskWithHealthCheck())
				f.waitUntil("the container runs", func() bool { return f.eng.running() == 1 })
				f.eng.setHealth(containerName("a"), tc.before)
				settle(time.Second)
				before := f.status("a")
				stop()
				settle(time.Second)
				f.eng.setHealth(containerName("a"), tc.after)
				f.startAgent()
				settle(time.Minute)
				st := f.status("a")
				if st.State != tc.want {
					t.Errorf("%+v", st)
				}

				if st.State == before.State && !st.Timestamp.Equal(before.Timestamp) {
					t.Errorf("it is %s since %v, and not since %v: users would think that it was replaced",
						st.State, before.Timestamp, st.Timestamp)
				}

				if n := f.eng.count("Start"); n != 1 {
					t.Errorf("started %d times", n)
				}
			})
		})
	}
}

func TestHealthThatCannotBeFollowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.eng.setFaults(func(method, _ string) error {
			if method == "WaitHealth" {
				return errdefs.ErrUnavailable
			}

			return nil
		})
		f.startAgent()
		f.createTasks(taskWithHealthCheck())
		f.waitUntil("the container runs", func() bool { return f.eng.running() == 1 })
		f.eng.setHealth(containerName("a"), container.Healthy)
		settle(time.Minute)
		if n := f.eng.count("WaitHealth"); n > 20 {
			t.Errorf("asked %d times in a minute", n)
		}

		f.eng.setFaults(nil)
		f.waitForState("a", swarm.TaskStateRunning)
	})
}

// A task on the routing mesh is reported as running once it listens, or after a timeout.
func TestATaskOnTheMeshRunsOnceItListens(t *testing.T) {
	for _, tc := range []struct {
		name    string
		task    *cluster.Task
		listens time.Duration // from the start of its container
		fails   error
		runs    time.Duration // at most
		asked   bool
	}{
		{"soon", newTask("a", 3), 50 * time.Millisecond, nil, 75 * time.Millisecond, true},
		{"late", newTask("a", 3), time.Minute, nil, 1100 * time.Millisecond, true},
		{"it cannot be told", newTask("a", 3), time.Minute, errors.New("no such process"), 10 * time.Millisecond, true},
		{"on no mesh", newTask("a", 0), time.Minute, nil, 10 * time.Millisecond, false},
		{"with a health check", func() *cluster.Task {
			t := newTask("a", 3)
			t.Spec.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "x"}}
			return t
		}(), time.Minute, nil, time.Minute, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				var first time.Time
				probes := 0
				f.listens = func(pid int) (bool, error) {
					if pid != f.eng.get(containerName("a")).state.Pid {
						t.Errorf("process %d was probed", pid)
					}

					probes++
					if probes == 20 {
						t.Error("the sockets were probed 20 times")
					}

					if first.IsZero() {
						first = time.Now()
					}

					return time.Since(first) >= tc.listens, tc.fails
				}
				f.startAgent()
				f.createTasks(tc.task)
				f.waitUntil("the container runs", func() bool { return f.eng.running() == 1 })
				if tc.task.Spec.ContainerSpec.Healthcheck != nil {
					f.eng.setHealth(containerName("a"), container.Healthy)
				}

				began := time.Now()
				f.waitForState("a", swarm.TaskStateRunning)
				if took := time.Since(began); took > tc.runs+30*time.Millisecond ||
					tc.fails == nil && tc.asked && took < min(tc.listens, time.Second)-10*time.Millisecond {
					t.Errorf("it runs after %s", took)
				}

				synctest.Wait()
				if asked := !first.IsZero(); asked != tc.asked {
					t.Errorf("the container's sockets were probed: %v", asked)
				}
			})
		})
	}
}

// A shutdown interrupts the wait for a listening socket.
func TestATaskThatDoesNotListenStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.listens = func(int) (bool, error) { return false, nil }
		f.startAgent()
		f.createTasks(newTask("a", 3))
		f.waitUntil("the container runs", func() bool { return f.eng.running() == 1 })
		begin := time.Now()
		f.setDesired("a", swarm.TaskStateShutdown)
		f.waitForState("a", swarm.TaskStateShutdown)
		if took := time.Since(begin); took > 500*time.Millisecond {
			t.Errorf("it stopped after %s", took)
		}
	})
}
