package agent_test

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/network/sockets"
)

// newRoutedFixture returns a fixture and an unsaved task "a", whose service deploys safely, has a route to port 3000
// and publishes port 22.
func newRoutedFixture(t *testing.T, listeners string) (*fixture, *cluster.Task) {
	svc := &cluster.Service{}
	svc.ID, svc.Spec.Name = "svc", "shop_web"
	svc.Spec.TaskTemplate = newTask("a", 3).Spec
	svc.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 22}}}
	svc.Spec.Labels = map[string]string{
		"shoal.http":            "a.test=3000",
		cluster.LabelStack:      "shop",
		cluster.LabelCompatMode: "compose",
	}

	f := newFixture(t)
	f.sockets.Store(listeners)
	f.update(func(tx *store.Tx) {
		tx.Write(store.Create(&cluster.Edge{ID: cluster.SingletonID, Enabled: true}))
		tx.Write(store.Create(svc))
	})

	task := newTask("a", 3)
	task.Labels = svc.Spec.Labels
	return f, task
}

func (f *fixture) setServiceLabel(key, value string) {
	f.update(func(tx *store.Tx) {
		svc, _ := store.Get[*cluster.Service](tx.Snapshot, "svc")
		svc = svc.Clone().(*cluster.Service)
		svc.Spec.Labels[key] = value
		tx.Write(store.PutSpec(svc))
	})
}

// failCalls makes one method of the engine fail.
func (f *fixture) failCalls(method string, err error) {
	f.eng.setFaults(func(called, _ string) error {
		if called == method {
			return err
		}
		return nil
	})
}

// wantAfter advances the clock, and checks the state of task "a" and the start of its finding, as "KIND: MESSAGE".
func (f *fixture) wantAfter(d time.Duration, state swarm.TaskState, finding string) {
	f.t.Helper()
	settle(d)

	task, got := f.task("a"), "none"
	if task.Finding != nil {
		got = fmt.Sprintf("%s: %s", task.Finding.Kind, task.Finding.Message)
	}
	if task.Status.State != state || !strings.HasPrefix(got, finding) {
		f.t.Fatalf("got a %s task with finding %q, want a %s task with %q", task.Status.State, got, state, finding)
	}
}

func TestAHealthyTaskWaitsForItsRoutedPort(t *testing.T) {
	for name, fix := range map[string]func(*fixture){
		"it listens":             func(f *fixture) { f.sockets.Store("0.0.0.0:3000") },
		"it forwards":            func(f *fixture) { f.forwards.Store(true) },
		"the route is corrected": func(f *fixture) { f.setServiceLabel("shoal.http", "a.test=80") },
		"the wait is turned off": func(f *fixture) { f.setServiceLabel(cluster.LabelReadyPort, "false") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, task := newRoutedFixture(t, "0.0.0.0:80 127.0.0.1:3000")
				task.Spec = taskWithHealthCheck().Spec
				f.startAgent()
				f.createTasks(task)
				settle(time.Second)
				f.eng.setHealth(containerName("a"), container.Healthy)

				f.wantAfter(3*time.Second, swarm.TaskStateStarting, "none")
				f.wantAfter(2*time.Second, swarm.TaskStateStarting, "loopback: listens on 127.0.0.1:3000")
				fix(f)
				f.wantAfter(time.Second, swarm.TaskStateRunning, "none")
			})
		})
	}
}

func TestTheReadyTimeoutOutlastsADaemonRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, task := newRoutedFixture(t, "127.0.0.11:40000")
		stop := f.startAgent()
		f.createTasks(task)
		settle(5 * time.Minute)
		stop()
		f.startAgent()

		f.wantAfter(5*time.Minute-time.Second, swarm.TaskStateStarting, "not-listening")
		f.wantAfter(3*time.Second, swarm.TaskStateFailed, "not-listening")
		if got, want := f.status("a").Err, "not ready within 10m0s: shoal.http names"; !strings.Contains(got, want) {
			t.Errorf("got the error %q, want %q in it", got, want)
		}
	})
}

func TestASparedTaskGoesOnWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, task := newRoutedFixture(t, "0.0.0.0:3000")
		task.SurvivesReadyTimeout, task.AwaitedPorts = true, []uint16{22}
		f.setServiceLabel(cluster.LabelReadyTimeout, "20s")
		f.startAgent()
		f.createTasks(task)

		for _, want := range []bool{false, true} {
			f.wantAfter(11*time.Second, swarm.TaskStateStarting, "wrong-port: publishes container port 22")
			if got := f.task("a").Finding.IsOverdue; got != want {
				t.Errorf("IsOverdue is %v, want %v", got, want)
			}
		}

		f.sockets.Store("0.0.0.0:22 0.0.0.0:3000")
		f.wantAfter(time.Second, swarm.TaskStateRunning, "none")
	})
}

func TestAnOverdueTaskReportsWhetherItIsConnected(t *testing.T) {
	for _, isConnected := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f, task := newRoutedFixture(t, "")
			task.SurvivesReadyTimeout = true
			f.outbound = func() sockets.Outbound { return sockets.Outbound{IsOpen: isConnected} }
			f.setServiceLabel(cluster.LabelReadyTimeout, "20s")
			f.startAgent()
			f.createTasks(task)

			f.wantAfter(22*time.Second, swarm.TaskStateStarting, "not-listening")
			if got := f.task("a"); !got.Finding.IsOverdue || got.Startup.IsUnconnected == isConnected {
				t.Errorf("got %+v and %+v, want overdue and IsUnconnected=%t", got.Finding, got.Startup, !isConnected)
			}
		})
	}
}

func TestSocketsOfARunningTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, task := newRoutedFixture(t, "0.0.0.0:80")
		f.setServiceLabel(cluster.LabelCompatMode, "") // the mode swarm does not wait
		f.startAgent()
		f.createTasks(task)
		since := f.waitForState("a", swarm.TaskStateRunning).Timestamp
		if got := f.task("a"); !got.Serves(80) {
			t.Errorf("got the sockets %+v with the running state, want port 80", got.Sockets)
		}

		churn := func() {
			for port := range 60 {
				f.sockets.Store(fmt.Sprintf("0.0.0.0:3000 0.0.0.0:%d", 40000+port))
				settle(time.Minute)
			}
		}
		churn()
		version, reads := f.task("a").StateVersion, f.socketReads.Load()
		churn()
		if got := f.task("a"); got.StateVersion != version || !got.Serves(3000) {
			t.Errorf("got version %d with %+v, want still %d with port 3000", got.StateVersion, got.Sockets, version)
		}
		if got := f.socketReads.Load() - reads; got > 61 {
			t.Errorf("the sockets were read %d times in an hour, want once a minute", got)
		}

		f.sockets.Store("")
		f.wantAfter(62*time.Second, swarm.TaskStateRunning, "none")
		if got := f.task("a"); got.Serves(3000) || got.Status.Timestamp.Sub(since) > time.Millisecond {
			t.Errorf("got %+v, running since %v; want no listener, since %v", got.Sockets, got.Status.Timestamp, since)
		}
	})
}

func TestAFailingHealthCheckIsExplainedEarly(t *testing.T) {
	for isPatient, lifetime := range map[bool]time.Duration{false: 90 * time.Second, true: 690 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			eng := fake.New()
			t.Cleanup(eng.Close)
			if err := eng.AddRemoteImage("hello:1"); err != nil {
				t.Fatal(err)
			}

			task := taskWithHealthCheck()
			task.IgnoresHealthUntilReady = isPatient
			task.Spec.ContainerSpec.Args = []string{"sleep"}
			task.Spec.ContainerSpec.Healthcheck.Test = []string{"CMD", "print noise; print curl:\x1bnot found; exit 127"}

			f := newFixture(t)
			f.customEngine = eng
			f.startAgent()
			f.createTasks(task)

			const want = "health-check: fails its health check: curl: not found"
			f.wantAfter(6*time.Second, swarm.TaskStateStarting, want)
			f.wantAfter(lifetime-7*time.Second, swarm.TaskStateStarting, want)
			f.wantAfter(3*time.Second, swarm.TaskStateFailed, want)
		})
	}
}

func TestRecheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(taskWithHealthCheck(), newTask("unchecked", 0))
		settle(time.Second)
		f.eng.setHealth(containerName("a"), container.Healthy)

		recheck := func(id string, request, want uint32) {
			t.Helper()
			f.updateTask(id, func(t *cluster.Task) { t.Recheck = request })
			settle(500 * time.Millisecond)
			if got := f.task(id).Rechecked; got != want {
				t.Errorf("task %s answered request %d with %d, want %d", id, request, got, want)
			}
		}
		recheck("unchecked", 1, 1)
		recheck("a", 1, 1)

		f.failCalls("ProbeHealth", errors.New("no database"))
		recheck("a", 2, 1)
		f.wantAfter(0, swarm.TaskStateRunning, "health-check: fails its health check: no database")

		f.eng.setFaults(nil)
		f.wantAfter(3*time.Second, swarm.TaskStateRunning, "none")
		recheck("a", 2, 2)
	})
}

func TestFindingsOfTasksThatCannotStart(t *testing.T) {
	for err, want := range map[error]string{
		fmt.Errorf(`runc: exec: "servr": %w`, engine.ErrNoProgram): `no-program: cannot run "servr"`,
		fmt.Errorf("unable to find user ap: %w", engine.ErrNoUser): "no-user: cannot start: unable to find user ap",
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.failCalls("Start", err)
			f.startAgent()
			f.createTasks(newTask("a", 0))
			f.wantAfter(time.Second, swarm.TaskStateFailed, want)
		})
	}

	synctest.Test(t, func(t *testing.T) {
		f, task := newFixture(t), newTask("a", 0)
		task.Spec.ContainerSpec.Image = "gone:1"
		f.startAgent()
		f.createTasks(task)
		f.wantAfter(time.Second, swarm.TaskStateRejected, "image: cannot get its image: manifest unknown")
	})
}

func TestADeletedDigestNamesItsRepair(t *testing.T) {
	pinned := "gone:1@sha256:" + strings.Repeat("a", 64)
	const deleted = "image: cannot get its image: the registry no longer has gone:1@sha256:aaaaaaaaaaaa " +
		"(manifest unknown); to take the tag's current image, "

	for written, want := range map[string]string{
		"":       deleted + "run 'shoal service update --image gone:1 web'",
		"gone:1": deleted + "deploy the stack with --pull",
		pinned:   "image: cannot get its image: manifest unknown",
	} {
		synctest.Test(t, func(t *testing.T) {
			f, task := newFixture(t), newTask("a", 0)
			task.ServiceName, task.Spec.ContainerSpec.Image = "web", pinned
			if written != "" {
				task.Labels = map[string]string{cluster.LabelStack: "shop", "com.docker.stack.image": written}
			}

			f.startAgent()
			f.createTasks(task)
			f.wantAfter(time.Second, swarm.TaskStateRejected, want)
		})
	}
}

func TestFindingsOfTasksThatExit(t *testing.T) {
	for _, tc := range []struct {
		isOOMKilled   bool
		logLine, want string
	}{
		{true, "", "out-of-memory: ran out of memory at its limit of 64MiB"},
		{false, "exec /app: exec format error",
			"platform: has an image for linux/sparc, but its node is linux/" + runtime.GOARCH},
		{false, "a crash in an emulator, before it is reachable", "none"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, task := newRoutedFixture(t, "127.0.0.1:3000")
			task.Spec.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{MemoryBytes: 64 << 20}}
			f.eng.architecture, f.eng.logLine = "sparc", tc.logLine
			f.startAgent()
			f.createTasks(task)
			settle(10 * time.Second)

			f.eng.exit(containerName("a"), container.State{ExitCode: 1, OOMKilled: tc.isOOMKilled})
			f.wantAfter(time.Second, swarm.TaskStateFailed, tc.want)
		})
	}
}

func TestReadinessDuringARollout(t *testing.T) {
	for name, edit := range map[string]func(*cluster.ServiceChange){
		"a canary serves the route of its own revision": func(c *cluster.ServiceChange) {
			c.ID, c.Progress = "svc", cluster.ChangeInCanary
			c.Spec.Labels["shoal.http"] = "a.test=80"
		},
		"a later service listens in the task's namespace": func(c *cluster.ServiceChange) {
			c.Spec.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelNetworkOf: "web"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, task := newRoutedFixture(t, "0.0.0.0:80")
				f.startAgent()
				f.createTasks(task)
				f.wantAfter(6*time.Second, swarm.TaskStateStarting, "wrong-port")

				f.update(func(tx *store.Tx) {
					svc, _ := store.Get[*cluster.Service](tx.Snapshot, "svc")
					change := &cluster.ServiceChange{Spec: cluster.CloneSpec(&svc.Spec)}
					edit(change)

					rollout := &cluster.Rollout{Changes: []*cluster.ServiceChange{change}}
					tx.Write(store.Create(&cluster.Stack{ID: "shop", Rollout: rollout}))
				})
				f.wantAfter(time.Second, swarm.TaskStateRunning, "none")
			})
		})
	}
}
