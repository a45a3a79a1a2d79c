package agent_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// hookEngine runs commands of the form "DURATION CODE": they take that long, and exit with that code.
type hookEngine struct {
	*fakeEngine
	startedMu sync.Mutex
	started   []string
}

func (*hookEngine) CreateExec(_ context.Context, _ string, r container.ExecCreateRequest) (string, error) {
	return strings.Join(r.Cmd, " "), nil
}

func (e *hookEngine) StartExec(ctx context.Context, id string, o engine.ExecStart) error {
	e.startedMu.Lock()
	e.started = append(e.started, id)
	e.startedMu.Unlock()

	streams, _ := o.Open()
	fmt.Fprint(streams.Stderr, "first\nlast\x1b\a\n")

	duration, _ := time.ParseDuration(strings.Fields(id)[0])
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (*hookEngine) InspectExec(_ context.Context, id string) (*container.ExecInspectResponse, error) {
	code := 0
	_, err := fmt.Sscan(strings.Fields(id)[1], &code)
	return &container.ExecInspectResponse{ExitCode: &code}, err
}

func (e *hookEngine) wantStarted(t *testing.T, want ...string) {
	t.Helper()
	e.startedMu.Lock()
	defer e.startedMu.Unlock()
	if !slices.Equal(e.started, want) {
		t.Errorf("got the hooks %q, want %q", e.started, want)
	}
}

// startHookedTask starts an agent, and gives it the task with hooks under a label.
func startHookedTask(
	t *testing.T,
	task *cluster.Task,
	label string,
	commands ...string,
) (*fixture, *hookEngine, func()) {
	var hooks []cluster.Hook
	for _, c := range commands {
		hooks = append(hooks, cluster.Hook{Command: strings.Fields(c)})
	}
	task.Spec.ContainerSpec.Labels = map[string]string{label: cluster.FormatHooks(hooks)}

	f := newFixture(t)
	e := &hookEngine{fakeEngine: f.eng}
	f.customEngine = e
	stop := f.startAgent()
	f.createTasks(task)
	return f, e, stop
}

func TestATaskRunsAfterItsPostStartHooks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, e, stop := startHookedTask(t, newTask("a", 0), cluster.LabelPostStart, "1s 0", "20s 0")
		settle(10 * time.Second)
		if st := f.status("a"); st.State != swarm.TaskStateStarting || st.Message != "running post_start" {
			t.Errorf("got %+v during a hook, want the task to be starting", st)
		}

		stop()
		stop = f.startAgent()
		f.waitForState("a", swarm.TaskStateRunning)

		stop()
		f.startAgent()
		settle(time.Minute)
		e.wantStarted(t, "1s 0", "20s 0", "1s 0", "20s 0")
	})
}

func TestPostStartIsNotRepeatedWhileHealthIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, e, stop := startHookedTask(t, taskWithHealthCheck(), cluster.LabelPostStart, "1s 0")
		settle(time.Minute)
		stop()
		f.startAgent()
		settle(time.Minute)

		f.eng.setHealth(containerName("a"), container.Healthy)
		f.waitForState("a", swarm.TaskStateRunning)
		e.wantStarted(t, "1s 0")
	})
}

func TestAFailedPostStartFailsTheTask(t *testing.T) {
	for command, want := range map[string]string{
		"1s 3": "post_start 1s … failed: exit 3: last",
		"1h 0": "post_start 1h … failed: it did not end within 10m0s",
	} {
		synctest.Test(t, func(t *testing.T) {
			f, e, _ := startHookedTask(t, newTask("a", 0), cluster.LabelPostStart, command, "1s 0")
			settle(11 * time.Minute)
			if st := f.status("a"); st.State != swarm.TaskStateFailed || st.Err != want || f.eng.running() > 0 {
				t.Errorf("got %+v and %d containers, want the failure %q and none", st, f.eng.running(), want)
			}
			e.wantStarted(t, command)
		})
	}
}

func TestPreStopTakesFromTheGracePeriod(t *testing.T) {
	for command, want := range map[string]struct {
		grace time.Duration
		err   string
	}{
		"3s 0": {7 * time.Second, ""},
		"1s 1": {9 * time.Second, "pre_stop 1s … failed: exit 1: last"},
		"1h 0": {2 * time.Second, "pre_stop 1h … failed: it did not end within 10s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, _, _ := startHookedTask(t, newTask("a", 0), cluster.LabelPreStop, command)
			f.waitForState("a", swarm.TaskStateRunning)
			f.setDesired("a", swarm.TaskStateShutdown)

			st := f.waitForState("a", swarm.TaskStateShutdown)
			if grace := *f.eng.get(containerName("a")).timeout; grace != want.grace || st.Err != want.err {
				t.Errorf("%s: got %s for the signal and the error %q, want %+v", command, grace, st.Err, want)
			}
		})
	}
}

func TestPreStopWaitsForTheLoadBalancersAndOutlastsARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, e, stop := startHookedTask(t, newTask("a", 5), cluster.LabelPreStop, "8s 0")
		f.waitForState("a", swarm.TaskStateRunning)
		f.updateTask("a", func(t *cluster.Task) { t.DesiredState = swarm.TaskStateShutdown })
		settle(time.Minute)
		e.wantStarted(t)

		f.setDesired("a", swarm.TaskStateShutdown)
		settle(time.Second)
		stop()
		if f.eng.running() != 1 {
			t.Error("the container was stopped before its hook had ended")
		}

		f.startAgent()
		f.waitForState("a", swarm.TaskStateShutdown)
		e.wantStarted(t, "8s 0", "8s 0")
	})
}
