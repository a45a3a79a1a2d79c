package agent_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
)

// newSleepingFixture has a replica that sleeps: the stopped task a, and the prepared task b.
func newSleepingFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.startAgent()
	f.createTasks(newTask("a", 0))
	f.waitForState("a", swarm.TaskStateRunning)
	f.setDesired("a", swarm.TaskStateShutdown)
	f.waitForState("a", swarm.TaskStateShutdown)

	b := newTask("b", 0)
	b.DesiredState, b.Resumes, b.Files.From = swarm.TaskStateReady, true, "a"
	f.createTasks(b)
	f.waitForState("b", swarm.TaskStateReady)
	return f
}

func (f *fixture) inspectTask(id string) *container.InspectResponse {
	f.t.Helper()
	c, err := f.eng.Inspect(f.t.Context(), containerName(id))
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

func TestTheFilesOfASleeperOpenOnceItHasStarted(t *testing.T) {
	for name, c := range map[string]struct {
		task    string
		isWrite bool
		next    swarm.TaskState
	}{
		"a read of the prepared container":  {"b", false, swarm.TaskStateRunning},
		"a write to the prepared container": {"b", true, swarm.TaskStateRunning},
		"a write to the stopped container":  {"a", true, swarm.TaskStateRunning},
		"a task that never starts":          {"b", true, swarm.TaskStateShutdown},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newSleepingFixture(t)
				time.AfterFunc(time.Second, func() { f.setDesired("b", c.next) })

				got, end, err := f.agent.OpenFiles(t.Context(), f.inspectTask(c.task), c.isWrite)
				if c.next == swarm.TaskStateShutdown {
					if !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), "lacks its files") {
						t.Errorf("got the error %v, want that the container lacks its files", err)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				defer end()

				if moves := f.eng.count("MoveFiles"); got != containerName("b") || moves != 1 {
					t.Errorf("got %s after %d moves of the files, want %s after one", got, moves, containerName("b"))
				}
			})
		})
	}
}

func TestTheStoppedContainerOfASleeperIsReadInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newSleepingFixture(t)
		stopped := f.inspectTask("a")
		if got, _, err := f.agent.OpenFiles(t.Context(), stopped, false); got != stopped.ID || err != nil {
			t.Errorf("the files: got %q, %v; want %q", got, err, stopped.ID)
		}
		if got := f.agent.FindLog(f.inspectTask("b")); got != containerName("a") {
			t.Errorf("the log: got %q, want %q", got, containerName("a"))
		}

		// An image that was committed from a task has the task's labels.
		other := f.inspectTask("b")
		other.ID, other.Name = "other", "/other"
		if got, _, err := f.agent.OpenFiles(t.Context(), other, true); got != "other" || err != nil {
			t.Errorf("the files of a container with the same labels: got %q, %v; want its own", got, err)
		}
		if got := f.agent.FindLog(other); got != "other" {
			t.Errorf("the log of a container with the same labels: got %q, want its own", got)
		}

		f.setDesired("b", swarm.TaskStateRunning)
		f.waitForState("b", swarm.TaskStateRunning)
		if awake := f.inspectTask("b"); f.agent.FindLog(awake) != awake.ID {
			t.Errorf("the log after the sleep: got %q, want %q", f.agent.FindLog(awake), awake.ID)
		}
	})
}
