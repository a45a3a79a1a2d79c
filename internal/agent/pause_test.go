package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/fake"
)

func TestAUsersPauseIsReportedWhileItLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		eng := fake.New()
		t.Cleanup(eng.Close)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(eng.AddRemoteImage("hello:1"))

		f, task := newFixture(t), newTask("a", 3)
		f.customEngine = eng
		task.Spec.ContainerSpec.Args = []string{"sleep"}
		stop := f.startAgent()
		f.createTasks(task)
		id := f.waitForState("a", swarm.TaskStateRunning).ContainerStatus.ContainerID

		must(eng.Pause(t.Context(), id))
		f.wantAfter(time.Second, swarm.TaskStateRunning, "paused")
		must(eng.Unpause(t.Context(), id))
		f.wantAfter(time.Second, swarm.TaskStateRunning, "none")

		stop()
		must(eng.Pause(t.Context(), id))
		f.startAgent()
		f.wantAfter(10*time.Second, swarm.TaskStateRunning, "paused")

		f.updateTask("a", func(t *cluster.Task) { t.Recheck = 1 })
		f.wantAfter(time.Second, swarm.TaskStateRunning, "paused")

		f.setDesired("a", swarm.TaskStateShutdown)
		f.wantAfter(time.Minute, swarm.TaskStateShutdown, "none")
	})
}
