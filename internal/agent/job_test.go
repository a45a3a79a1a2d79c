package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/engine/fake"
)

// A job's task runs once, and not again after the agent restarts.
func TestAJobsTaskRunsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		eng := fake.New()
		t.Cleanup(eng.Close)
		if err := eng.AddRemoteImage("hello:1"); err != nil {
			t.Fatal(err)
		}

		f.customEngine = eng
		stop := f.startAgent()
		task := newTask("job", 0)
		task.DesiredState, task.JobIteration = swarm.TaskStateComplete, &swarm.Version{}
		task.Spec.ContainerSpec.Args = []string{"sleep", "5s"}
		f.createTasks(task)
		f.waitForState("job", swarm.TaskStateRunning)
		st := f.waitForState("job", swarm.TaskStateComplete)
		in, err := eng.Inspect(t.Context(), st.ContainerStatus.ContainerID)
		if err != nil {
			t.Fatal(err)
		}

		stop()
		settle(20 * time.Second)
		f.startAgent()
		settle(20 * time.Second)
		again, err := eng.Inspect(t.Context(), st.ContainerStatus.ContainerID)
		if err != nil || again.State.Running || again.State.StartedAt != in.State.StartedAt {
			t.Errorf("%+v, was %+v: %v", again, in.State, err)
		}

		if st := f.waitForState("job", swarm.TaskStateComplete); st.Err != "" {
			t.Errorf("%+v", st)
		}
	})
}
