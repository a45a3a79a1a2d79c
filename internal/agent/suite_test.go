package agent_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/engine/fake"
)

// This test runs the agent on engine/fake, which passes the same conformance suite as the real engine.
func TestOnConformingEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		eng := fake.New()
		t.Cleanup(eng.Close)
		if err := eng.AddRemoteImage("hello:1"); err != nil {
			t.Fatal(err)
		}

		f.customEngine = eng
		stop := f.startAgent()
		for id, args := range map[string][]string{
			"lives":    {"sleep"},
			"ends":     {"sleep", "5s"},
			"fails":    {"exit", "4"},
			"starves":  {"oom"},
			"stubborn": {"stubborn;", "sleep"},
			"later":    {"sleep", "10s;", "exit", "6"},
		} {
			task := newTask(id, 0)
			task.Spec.ContainerSpec.Args = args
			f.createTasks(task)
		}

		none := newTask("none", 0)
		none.Spec.ContainerSpec.Image = "gone:1"
		f.createTasks(none)
		st := f.waitForState("none", swarm.TaskStateRejected)
		if st.Err != "manifest for gone:1 not found: manifest unknown" {
			t.Errorf("none: %+v", st)
		}

		f.waitForState("lives", swarm.TaskStateRunning)
		f.waitForState("later", swarm.TaskStateRunning)
		f.waitForState("ends", swarm.TaskStateComplete)
		if st := f.waitForState("fails", swarm.TaskStateFailed); st.Err != "task: non-zero exit (4)" {
			t.Errorf("fails: %+v", st)
		}

		if st := f.waitForState("starves", swarm.TaskStateFailed); st.Err != "task: non-zero exit (137): OOM killed" {
			t.Errorf("starves: %+v", st)
		}

		stop()
		settle(20 * time.Second)
		f.startAgent()
		if st := f.waitForState("later", swarm.TaskStateFailed); st.Err != "task: non-zero exit (6)" {
			t.Errorf("later: %+v", st)
		}

		began := time.Now()
		f.setDesired("stubborn", swarm.TaskStateShutdown)
		f.setDesired("lives", swarm.TaskStateShutdown)
		f.waitForState("lives", swarm.TaskStateShutdown)
		if d := time.Since(began); d > time.Second {
			t.Errorf("a stop took %s", d)
		}

		f.waitForState("stubborn", swarm.TaskStateShutdown)
		if d := time.Since(began); d < 10*time.Second || d > 11*time.Second {
			t.Errorf("a stop of a stubborn container took %s", d)
		}

		for _, id := range []string{"lives", "ends", "fails", "starves", "stubborn", "later", "none"} {
			f.deleteTask(id)
		}

		f.waitUntil("no container is left", func() bool {
			u, err := eng.Usage(t.Context())
			return err == nil && u.Running+u.Stopped == 0
		})
	})
}
