package agent_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestAnExitDuringAShutdown(t *testing.T) {
	for _, tc := range []struct {
		condition swarm.RestartPolicyCondition
		code      int
		ports     []uint16
		want      swarm.TaskState
	}{
		{"any", 143, nil, swarm.TaskStateShutdown},
		{"on-failure", 0, nil, swarm.TaskStateShutdown},
		{"none", 0, nil, swarm.TaskStateComplete},
		{"none", 0, []uint16{80}, swarm.TaskStateFailed},
		{"none", 143, nil, swarm.TaskStateFailed},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.startAgent()
			task := newTask("a", 1)
			task.Spec.RestartPolicy = &swarm.RestartPolicy{Condition: tc.condition}
			task.Readiness = &cluster.Readiness{Published: tc.ports}
			f.createTasks(task)
			f.waitForState("a", swarm.TaskStateRunning)

			f.wentDown.Store(true)
			f.eng.exit(containerName("a"), container.State{ExitCode: tc.code})
			status := f.waitForState("a", tc.want)
			if want := tc.want == swarm.TaskStateShutdown; f.task("a").WasInterrupted() != want {
				t.Errorf("%+v: got the status %+v, want an interruption: %v", tc, status, want)
			}
		})
	}
}

func TestFilesOutlastAFailedStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		var calls []string
		f.eng.setFaults(func(method, _ string) error {
			if method == "MoveFiles" || method == "Start" || method == "Create" {
				calls = append(calls, method)
			}
			if method == "Start" && len(calls) == 3 {
				return errors.New("the shim has died")
			}
			return nil
		})
		f.startAgent()

		task := newTask("b", 1)
		task.Files.From = "a"
		f.createTasks(task)
		f.waitForState("b", swarm.TaskStateRunning)

		want := []string{"Create", "MoveFiles", "Start", "MoveFiles", "Create", "MoveFiles", "Start"}
		if !slices.Equal(calls, want) {
			t.Errorf("got the calls %v, want %v", calls, want)
		}
	})
}
