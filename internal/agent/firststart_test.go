package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// workFor makes the container use a CPU for so long after its start.
func (f *fixture) workFor(d time.Duration) {
	f.setActivity(func(age time.Duration) engine.Activity { return engine.Activity{CPUTime: min(age, d)} })
}

// startExposing starts a task that exposes a port, and whose health check always passes but is never due.
func startExposing(t *testing.T, sockets string, work time.Duration, timeout string) *fixture {
	f, task := newUnroutedFixture(t, sockets)
	task.Spec = taskWithHealthCheck().Spec
	task.HostPorts = []swarm.PortConfig{{TargetPort: 5432, Protocol: "tcp", PublishMode: "host"}}
	if timeout != "" {
		f.setServiceLabel(cluster.LabelReadyTimeout, timeout)
	}

	f.workFor(work)
	f.startAgent()
	f.createTasks(task)
	return f
}

func TestATemporaryServerPassesNoEarlyProbe(t *testing.T) {
	for name, c := range map[string]struct{ sockets, timeout string }{
		"on a Unix socket": {},
		"on loopback":      {sockets: "127.0.0.1:5432"},
		"with a timeout":   {timeout: "30m"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startExposing(t, c.sockets, time.Hour, c.timeout)
				f.wantAfter(2*time.Minute, swarm.TaskStateStarting, "none")

				f.sockets.Store("0.0.0.0:5432")
				f.wantAfter(1500*time.Millisecond, swarm.TaskStateRunning, "none")
			})
		})
	}
}

func TestAWorkerThatNeverListensPassesBeforeItFails(t *testing.T) {
	for name, c := range map[string]struct {
		work    time.Duration
		timeout string
		limit   time.Duration
	}{
		"as idle":        {0, "", cluster.IdleTime},
		"at its timeout": {time.Hour, "20s", 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startExposing(t, "", c.work, c.timeout)
				f.wantAfter(c.limit-time.Second, swarm.TaskStateRunning, "none")
			})
		})
	}
}

func TestABusyTaskOnLoopbackHasNotMissedItsPort(t *testing.T) {
	const work = 3 * time.Minute

	for name, c := range map[string]struct {
		isHealthy bool
		patience  time.Duration
	}{
		"with a health check": {true, 10 * time.Second},
		"without one":         {false, cluster.PortPatience},
	} {
		start := func(t *testing.T) *fixture {
			f, task := newUnroutedFixture(t, "127.0.0.1:27017", 27017)
			task.Expectation = cluster.ExpectPorts([]uint16{27017})
			if c.isHealthy {
				task.Spec = taskWithHealthCheck().Spec
			}
			f.workFor(work)
			f.startAgent()
			f.createTasks(task)

			f.wantAfter(work, swarm.TaskStateStarting, "not-listening: is still busy, and so far listens only on 127.")
			f.wantStartup(0, cluster.Startup{})
			return f
		}

		t.Run(name+", and the real server follows", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := start(t)
				f.sockets.Store("")
				f.wantAfter(5*time.Second, swarm.TaskStateStarting, "not-listening")
				f.sockets.Store("0.0.0.0:27017")
				f.wantAfter(time.Second, swarm.TaskStateRunning, "none")
				f.wantStartup(0, cluster.Startup{})
			})
		})
		t.Run(name+", and it comes to rest there", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := start(t)
				f.wantAfter(cluster.RestTime+time.Second, swarm.TaskStateStarting, "loopback: listens on 127.0.0.1")
				settle(c.patience - cluster.RestTime)
				if got := f.task("a").Startup; !got.HasMissedPorts {
					t.Errorf("got %+v, want missed ports", got)
				}
			})
		})
	}
}
