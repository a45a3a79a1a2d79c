package agent_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/usage"
)

func TestSuccessorWaitsForPredecessor(t *testing.T) {
	for _, tc := range []struct {
		name            string
		oldDesired      swarm.TaskState
		service, volume string
		slot            int
		want            swarm.TaskState
	}{
		{"the same slot", swarm.TaskStateShutdown, "svc", "data1", 1, swarm.TaskStateReady},
		{"a removed service's volume", swarm.TaskStateRemove, "new", "data1", 1, swarm.TaskStateReady},
		{"that volume by a template", swarm.TaskStateRemove, "new", "data{{.Task.Slot}}", 1, swarm.TaskStateReady},
		{"another volume", swarm.TaskStateRemove, "new", "other", 1, swarm.TaskStateRunning},
		{"another replica", swarm.TaskStateShutdown, "svc", "data1", 2, swarm.TaskStateRunning},
		{"start-first", swarm.TaskStateRunning, "svc", "data1", 1, swarm.TaskStateRunning},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.startAgent()
				old := newTask("a", 0)
				old.Spec.ContainerSpec.StopGracePeriod = new(100 * time.Second)
				old.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data1", Target: "/v"}}
				f.createTasks(old)
				f.waitForState("a", swarm.TaskStateRunning)

				f.eng.mu.Lock()
				c, _ := f.eng.find(containerName("a"))
				c.ignoresSignal = true
				f.eng.mu.Unlock()

				next := newTask("b", 0)
				next.ServiceID, next.Slot = tc.service, tc.slot
				next.Spec.ContainerSpec.Mounts = []mount.Mount{{
					Type:   mount.TypeVolume,
					Source: tc.volume,
					Target: "/v",
				}}
				f.setDesired("a", tc.oldDesired)
				f.createTasks(next)

				settle(99 * time.Second)
				if st := f.status("b"); st.State != tc.want {
					t.Errorf("while the old container runs: %+v", st)
				}

				f.waitForState("b", swarm.TaskStateRunning)
			})
		})
	}
}

func TestTheDefaultOrderMakesNoSecondWriter(t *testing.T) {
	newWriter := func(id string) *cluster.Task {
		task := newTask(id, 0)
		task.KeepsData = true
		task.Labels = map[string]string{
			cluster.LabelCompatMode: "compose",
		}
		task.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/v"}}
		return task
	}

	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newWriter("a"))
		f.waitForState("a", swarm.TaskStateRunning)

		f.createTasks(newWriter("b"))
		settle(time.Minute)
		if got := f.status("b"); got.State != swarm.TaskStateReady || got.Message != cluster.MessageNeedsVolume {
			t.Errorf("got %+v, want the task to ask for the volume", got)
		}

		f.setDesired("a", swarm.TaskStateShutdown)
		f.waitForState("b", swarm.TaskStateRunning)
	})
}

// Only a container that was restarted after its task's exit is killed at once.
func TestFailedAdoptionKeepsGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		stop := f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		stop()

		f.eng.setFaults(func(method, _ string) error {
			if method == "Inspect" {
				return context.DeadlineExceeded
			}
			return nil
		})
		f.startAgent()
		f.waitForState("a", swarm.TaskStateFailed)

		if got := *f.eng.get(containerName("a")).timeout; got != 10*time.Second {
			t.Errorf("stopped with a grace period of %s", got)
		}
	})
}

func TestNoHandoverOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.diskFault = func() usage.DiskFault { return usage.DiskNoInodes }
		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning) // it displaces nothing

		successor := newTask("b", 0)
		successor.Predecessor, successor.DesiredState = "a", swarm.TaskStateReady
		f.createTasks(successor)
		f.waitForState("b", swarm.TaskStateRejected)
		if got := f.status("b").Err; !strings.Contains(got, "no inodes left") {
			t.Errorf("got the error %q, want one about inodes", got)
		}
	})
}

func TestAFolderChangesOnlyWhenItsTaskIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.eng.setFaults(func(method, _ string) error {
			if method == "UpdateFolder" {
				return errdefs.ErrInvalidArgument.WithMessage("a conflict")
			}
			return nil
		})
		f.startAgent()

		task := newTask("a", 0)
		task.DesiredState, task.Predecessor = swarm.TaskStateReady, "old"
		task.Spec.ContainerSpec.Mounts = []mount.Mount{cluster.Folder{Volume: "files"}.Mount("", "/src", false, true)}
		f.createTasks(task)
		settle(time.Minute)
		if got := f.status("a"); got.State != swarm.TaskStateReady {
			t.Errorf("before its turn: got %+v, want a prepared task", got)
		}

		f.setDesired("a", swarm.TaskStateRunning)
		if got := f.waitForState("a", swarm.TaskStateRejected); !strings.Contains(got.Err, "a conflict") {
			t.Errorf("got %+v, want the folder's conflict", got)
		}
	})
}

func TestATaskStartsFirstUnlessItWouldLoseFiles(t *testing.T) {
	for hasOwnFiles, want := range map[bool]swarm.TaskState{false: swarm.TaskStateRunning, true: swarm.TaskStateReady} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.eng.hasOwnFiles = hasOwnFiles
			f.startAgent()
			f.createTasks(newTask("a", 0))
			f.waitForState("a", swarm.TaskStateRunning)

			next := newTask("b", 0)
			next.Files.From = "a"
			f.createTasks(next)
			settle(time.Minute)
			if got := f.status("b"); got.State != want {
				t.Errorf("beside a task with own files (%t): got %+v, want %s", hasOwnFiles, got, want)
			}

			f.setDesired("a", swarm.TaskStateShutdown)
			f.waitForState("b", swarm.TaskStateRunning)
		})
	}
}
