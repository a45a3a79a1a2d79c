package agent_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestATaskRunsAndEnds(t *testing.T) {
	for _, tc := range []struct {
		name string
		exit container.State
		want swarm.TaskStatus
	}{
		{"well", container.State{}, swarm.TaskStatus{State: swarm.TaskStateComplete, Message: "finished"}},
		{"badly", container.State{ExitCode: 3}, swarm.TaskStatus{
			State:   swarm.TaskStateFailed,
			Message: "started",
			Err:     "task: non-zero exit (3)",
		}},
		{"without memory", container.State{ExitCode: 137, OOMKilled: true}, swarm.TaskStatus{
			State:   swarm.TaskStateFailed,
			Message: "started",
			Err:     "task: non-zero exit (137): OOM killed",
		}},
		{"with the runtime's words", container.State{ExitCode: 127, Error: "exec failed"}, swarm.TaskStatus{
			State:   swarm.TaskStateFailed,
			Message: "started",
			Err:     "task: non-zero exit (127): exec failed",
		}},
		{"with several lines", container.State{
			ExitCode: 127,
			Error:    "exec failed:\tno such file\n\n  unmount: busy\r\n",
		}, swarm.TaskStatus{
			State:   swarm.TaskStateFailed,
			Message: "started",
			Err:     "task: non-zero exit (127): exec failed: no such file; unmount: busy",
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.startAgent()
				f.createTasks(newTask("a", 0))
				st := f.waitForState("a", swarm.TaskStateRunning)
				c := f.eng.get(containerName("a"))
				if st.ContainerStatus == nil || st.ContainerStatus.ContainerID != c.id ||
					st.ContainerStatus.PID != c.state.Pid || st.Message != "started" {
					t.Errorf("status %+v %+v, container %s", st, st.ContainerStatus, c.id)
				}

				f.eng.exit(containerName("a"), tc.exit)
				got := f.waitForState("a", tc.want.State)
				if got.Message != tc.want.Message || got.Err != tc.want.Err ||
					got.ContainerStatus.ExitCode != tc.exit.ExitCode {
					t.Errorf("ended as %+v %+v", got, got.ContainerStatus)
				}

				settle(time.Minute)
				if f.eng.get(containerName("a")) == nil {
					t.Error("a finished task's container was removed before its record")
				}

				if n := f.eng.count("Start"); n != 1 {
					t.Errorf("started %d times", n)
				}

				f.deleteTask("a")
				f.waitUntil("the container is gone", func() bool { return f.eng.get(containerName("a")) == nil })
			})
		})
	}
}

func TestImages(t *testing.T) {
	for _, tc := range []struct {
		name, ref     string
		local, remote bool
		pulls         int
		state         swarm.TaskState
		err, message  string
	}{
		{"a tag is always looked up", "hello:1", true, true, 1, swarm.TaskStateRunning, "", "started"},
		{"a tag whose registry is away", "hello:1", true, false, 1, swarm.TaskStateRunning, "",
			"started from the node's copy of the image, because the pull failed: manifest unknown"},
		{"a digest that is here", pinnedImage, true, false, 0, swarm.TaskStateRunning, "", "started"},
		{"a digest that is not here", pinnedImage, false, true, 1, swarm.TaskStateRunning, "", "started"},
		{"nowhere", "gone:1", false, false, 1, swarm.TaskStateRejected,
			"manifest unknown", "preparing"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.eng.images = map[string]bool{tc.ref: tc.local}
				f.eng.remote = map[string]bool{tc.ref: tc.remote}
				f.startAgent()
				task := newTask("a", 0)
				task.Spec.ContainerSpec.Image = tc.ref
				f.createTasks(task)
				st := f.waitForState("a", tc.state)
				if st.Err != tc.err || st.Message != tc.message {
					t.Errorf("%q, %q", st.Err, st.Message)
				}

				if n := f.eng.count("Pull"); n != tc.pulls {
					t.Errorf("%d pulls, want %d", n, tc.pulls)
				}
			})
		})
	}
}

func TestManyTasksAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.eng.images = map[string]bool{}
		f.eng.pullTime, f.eng.startTime = 3*time.Second, 200*time.Millisecond
		f.startAgent()
		var tasks []*cluster.Task
		for i := range 40 {
			tasks = append(tasks, newTask(fmt.Sprint("t", i), 0))
		}

		f.createTasks(tasks...)
		f.waitUntil("all run", func() bool { return f.eng.running() == 40 })
		if n := f.eng.count("Pull"); n != 1 {
			t.Errorf("%d pulls of one image", n)
		}

		if f.eng.maxStart != 4 {
			t.Errorf("%d starts at the same time, want 4", f.eng.maxStart)
		}

		for i := range 40 {
			f.waitForState(fmt.Sprint("t", i), swarm.TaskStateRunning)
		}

		// On a drain, all tasks are stopped concurrently.
		for i := range 40 {
			f.setDesired(fmt.Sprint("t", i), swarm.TaskStateShutdown)
		}

		f.waitUntil("none runs", func() bool { return f.eng.running() == 0 })
		for i := range 40 {
			f.waitForState(fmt.Sprint("t", i), swarm.TaskStateShutdown)
		}
	})
}

func TestATaskWaitsForItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		task := newTask("a", 0)
		task.DesiredState = swarm.TaskStateReady
		task.StartAt = f.store.Now().Add(20 * time.Second)
		f.createTasks(task)
		f.waitForState("a", swarm.TaskStateReady)
		settle(10 * time.Second)
		f.setDesired("a", swarm.TaskStateRunning)
		settle(9 * time.Second)
		if s := f.status("a"); s.State != swarm.TaskStateReady || f.eng.count("Start") != 0 {
			t.Errorf("started before StartAt: %+v", s)
		}

		settle(2 * time.Second)
		if s := f.status("a"); s.State != swarm.TaskStateRunning {
			t.Errorf("not started in time: %+v", s)
		}

		ready := newTask("b", 0)
		ready.DesiredState = swarm.TaskStateReady
		ready.StartAt = f.store.Now().Add(time.Second)
		f.createTasks(ready)
		settle(time.Minute)
		if s := f.status("b"); s.State != swarm.TaskStateReady {
			t.Errorf("started although its desired state is not running: %+v", s)
		}
	})
}

func TestAStopHasItsGracePeriod(t *testing.T) {
	seven := 7 * time.Second
	for _, tc := range []struct {
		name    string
		desired swarm.TaskState
		grace   *time.Duration
		want    time.Duration
	}{
		{"default", swarm.TaskStateShutdown, nil, 10 * time.Second},
		{"its own", swarm.TaskStateShutdown, &seven, seven},
		{"removal", swarm.TaskStateRemove, &seven, seven},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.startAgent()
				task := newTask("a", 0)
				task.Spec.ContainerSpec.StopGracePeriod = tc.grace
				f.createTasks(task)
				f.waitForState("a", swarm.TaskStateRunning)
				f.eng.mu.Lock()
				c, _ := f.eng.find(containerName("a"))
				c.ignoresSignal = true
				f.eng.mu.Unlock()
				began := time.Now()
				f.setDesired("a", tc.desired)
				st := f.waitForState("a", swarm.TaskStateShutdown)
				if d := time.Since(began); d < tc.want || d > tc.want+time.Second {
					t.Errorf("it took %s", d)
				}

				got := f.eng.get(containerName("a"))
				if got == nil || *got.timeout != tc.want || st.ContainerStatus.ExitCode != 143 {
					t.Errorf("container %+v, status %+v", got, st.ContainerStatus)
				}

				f.deleteTask("a")
				f.waitUntil("the container is gone", func() bool { return f.eng.get(containerName("a")) == nil })
			})
		})
	}
}

func TestATaskThatIsNotWantedAnyMoreIsNotStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.eng.images = map[string]bool{}
		f.eng.pullTime = time.Minute
		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStatePreparing)
		f.setDesired("a", swarm.TaskStateShutdown)
		f.waitForState("a", swarm.TaskStateShutdown)
		settle(2 * time.Minute)
		if n := f.eng.count("Create"); n != 0 {
			t.Errorf("%d containers were created", n)
		}
	})
}

func TestARecordThatIsGoneTakesARunningContainerWithIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		f.deleteTask("a")
		f.waitUntil("the container is gone", func() bool { return f.eng.get(containerName("a")) == nil })
		if f.eng.count("Stop") == 0 {
			t.Error("it was not stopped first")
		}
	})
}

func TestFaultsOfTheEngine(t *testing.T) {
	once := func(method string, err error) func(string, string) error {
		done := false
		return func(m, _ string) error {
			if m == method && !done {
				done = true
				return err
			}

			return nil
		}
	}
	always := func(method string, err error) func(string, string) error {
		return func(m, _ string) error {
			if m == method {
				return err
			}

			return nil
		}
	}
	unavailable := errdefs.ErrUnavailable.WithMessage("the engine starts")
	broken := errors.New("no such file or directory")
	for _, tc := range []struct {
		name  string
		fail  func(string, string) error
		state swarm.TaskState
		err   string
	}{
		{"away at a creation", once("Create", unavailable), swarm.TaskStateRunning, ""},
		{"away at a start", once("Start", unavailable), swarm.TaskStateRunning, ""},
		{"away at a list", once("List", unavailable), swarm.TaskStateRunning, ""},
		{"away while waiting", once("Wait", unavailable), swarm.TaskStateRunning, ""},
		{"a creation that fails once", once("Create", broken), swarm.TaskStateRunning, ""},
		{"a start that fails once", once("Start", broken), swarm.TaskStateRunning, ""},
		{"an invalid start", once("Start", errdefs.ErrInvalidArgument), swarm.TaskStateFailed, "invalid argument"},
		{"a missing network", once("Create", errdefs.ErrNotFound.WithMessage("no network")),
			swarm.TaskStateRejected, "no network"},
		{"a creation that fails", always("Create", broken), swarm.TaskStateRejected, "no such file or directory"},
		{"a start that fails", always("Start", broken), swarm.TaskStateFailed, "no such file or directory"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.eng.fail = tc.fail
				f.startAgent()
				f.createTasks(newTask("a", 0))
				if st := f.waitForState("a", tc.state); st.Err != tc.err {
					t.Errorf("error %q, want %q", st.Err, tc.err)
				}

				settle(time.Minute)
				f.waitForState("a", tc.state)
				f.deleteTask("a")
				f.waitUntil("the container is gone", func() bool { return f.eng.get(containerName("a")) == nil })
			})
		})
	}

	t.Run("create response is lost", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.startAgent()
			first := true
			f.eng.setFaults(func(m, n string) error {
				if m == "Create" && first {
					first = false
					c := &fakeContainer{id: "lost", changed: make(chan struct{})}
					c.spec.Name, c.spec.Config = n, &container.Config{
						Labels: map[string]string{"com.docker.swarm.task.id": "a"},
					}
					c.state.Status = container.StateCreated
					f.eng.containers["lost"] = c
					return unavailable
				}

				return nil
			})
			f.createTasks(newTask("a", 0))
			if st := f.waitForState("a", swarm.TaskStateRunning); st.ContainerStatus.ContainerID != "lost" {
				t.Errorf("status %+v", st.ContainerStatus)
			}
		})
	})
	t.Run("stop and remove are retried", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.startAgent()
			f.createTasks(newTask("a", 0))
			f.waitForState("a", swarm.TaskStateRunning)
			f.eng.mu.Lock()
			n := map[string]int{}
			f.eng.fail = func(m, _ string) error {
				if m == "Stop" || m == "Remove" {
					n[m]++
					if n[m] < 4 {
						return broken
					}
				}

				return nil
			}
			f.eng.mu.Unlock()
			f.setDesired("a", swarm.TaskStateShutdown)
			f.waitForState("a", swarm.TaskStateShutdown)
			f.deleteTask("a")
			f.waitUntil("the container is gone", func() bool { return f.eng.get(containerName("a")) == nil })
		})
	})
}

func TestTheNetworkComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		held := map[string]bool{}
		f.eng.onStart = func(n string) {
			for _, e := range f.net.get().Ingress.Endpoints {
				held[n] = held[n] || e.Addr.String() == "10.0.0.5"
			}
		}
		f.startAgent()
		f.createTasks(newTask("a", 5))
		f.waitForState("a", swarm.TaskStateRunning)
		if !held[containerName("a")] {
			t.Error("the task was started before the network held its address")
		}

		if got := f.eng.get(containerName("a")).spec.Ingress.String(); got != "10.0.0.5" {
			t.Errorf("the container has the address %s", got)
		}

		settle(5 * time.Second)
		if got, want := f.srv.Applied("n1"), f.store.Index(); got != want {
			t.Errorf("applied %d, want %d", got, want)
		}

		if d := f.net.get(); d.Self != "n1" || d.Version == 0 {
			t.Errorf("applied %+v", d)
		}
	})
}

func TestTaskRunsUntilReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("meshed", 4), newTask("plain", 0))
		f.waitForState("meshed", swarm.TaskStateRunning)
		f.waitForState("plain", swarm.TaskStateRunning)
		settle(5 * time.Second)
		for _, id := range []string{"meshed", "plain"} {
			f.updateTask(id, func(t *cluster.Task) { t.DesiredState = swarm.TaskStateShutdown })
		}

		f.waitForState("plain", swarm.TaskStateShutdown)
		settle(20 * time.Second)
		if st := f.status("meshed"); st.State != swarm.TaskStateRunning {
			t.Errorf("the task was stopped while nodes may send it connections: %+v", st)
		}

		f.updateTask("meshed", func(t *cluster.Task) { t.Released = true })
		f.waitForState("meshed", swarm.TaskStateShutdown)
	})
}

func TestANetworkThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("old", 4))
		f.waitForState("old", swarm.TaskStateRunning)
		settle(5 * time.Second)
		before := f.srv.Applied("n1")

		f.net.setError(errors.New("nft: not permitted"))
		f.createTasks(newTask("a", 5), newTask("plain", 0))
		f.waitForState("plain", swarm.TaskStateRunning) // it is on no network
		settle(20 * time.Second)
		st := f.status("a")
		if st.State != swarm.TaskStateReady || st.Err != "the network of the node is not ready: nft: not permitted" {
			t.Errorf("status %+v", st)
		}

		if got := f.srv.Applied("n1"); got != before {
			t.Errorf("the node reports applied version %d", got)
		}

		f.setDesired("old", swarm.TaskStateShutdown)
		f.waitForState("old", swarm.TaskStateShutdown)
		if n := f.net.applyCount(); n > 30 {
			t.Errorf("%d tries: there is no back-off", n)
		}

		f.net.setError(nil)
		if st := f.waitForState("a", swarm.TaskStateRunning); st.Err != "" {
			t.Errorf("status %+v", st)
		}

		settle(5 * time.Second)
		if got := f.srv.Applied("n1"); got != f.store.Index() {
			t.Errorf("applied %d, want %d", got, f.store.Index())
		}
	})
}

func TestNodeDescriptionIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.waitUntil("the node is described", func() bool {
			n, _ := store.Get[*cluster.Node](f.store.Snapshot(), "n1")
			return n.Description.Hostname == "host1" && n.Status.Addr == "198.18.0.1"
		})
	})
}

// A node with a wrong clock uses swarm time for starts and timestamps.
func TestTimesAreTheSwarms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		type entry struct {
			At     time.Time
			Groups []store.Group
		}
		data, err := store.Marshal(struct {
			Format int
			Entry  entry
		}{1, entry{At: time.Now().Add(time.Hour)}})
		if err != nil {
			t.Fatal(err)
		}

		f.store.Apply(f.store.Index()+1, data)
		f.startAgent()
		task := newTask("a", 0)
		task.StartAt = f.store.Now().Add(5 * time.Second)
		f.createTasks(task)
		settle(6 * time.Second)
		st := f.waitForState("a", swarm.TaskStateRunning)
		if d := f.store.Now().Sub(st.Timestamp).Abs(); d > 2*time.Second {
			t.Errorf("reported %s off swarm time", d)
		}
	})
}

func TestTasksThatCannotRunSayWhy(t *testing.T) {
	for _, tc := range []struct {
		name string
		edit func(*swarm.TaskSpec)
		err  string
	}{
		{"a secret that is gone", func(s *swarm.TaskSpec) {
			s.ContainerSpec.Secrets = []*swarm.SecretReference{{
				SecretID:   "x",
				SecretName: "pass",
				File:       &swarm.SecretReferenceFileTarget{Name: "a"},
			}}
		}, "secret not found: pass"},
		{"a config that is gone", func(s *swarm.TaskSpec) {
			s.ContainerSpec.Configs = []*swarm.ConfigReference{{
				ConfigID:   "x",
				ConfigName: "page",
				File:       &swarm.ConfigReferenceFileTarget{Name: "a"},
			}}
		}, "config not found: page"},
		{"a bad template", func(s *swarm.TaskSpec) { s.ContainerSpec.Hostname = "{{.Nothing}}" },
			`expanding hostname failed: template: expansion:1:2: executing "expansion" at <.Nothing>: can't evaluate field Nothing in type *template.facts`},
		{"a plugin", func(s *swarm.TaskSpec) { s.ContainerSpec = nil },
			"the task has no container; plugins and network attachments as tasks are not supported"},
		{"a bad host", func(s *swarm.TaskSpec) {
			s.ContainerSpec.Hosts = []string{"1.2.3.4"}
		}, `invalid host "1.2.3.4": it needs an address and a name`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.startAgent()
				task := newTask("a", 0)
				tc.edit(&task.Spec)
				f.createTasks(task)
				if d := cmp.Diff(tc.err, f.waitForState("a", swarm.TaskStateRejected).Err); d != "" {
					t.Error(d)
				}
			})
		})
	}
}
