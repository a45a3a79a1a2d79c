package agent_test

import (
	"encoding/base64"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestSlowPull(t *testing.T) {
	for _, tc := range []struct {
		name          string
		local, silent bool
		want          swarm.TaskState
	}{
		{"a local copy and a silent registry", true, true, swarm.TaskStateRunning},
		{"a local copy and a newer image", true, false, swarm.TaskStatePreparing},
		{"no local copy", false, true, swarm.TaskStatePreparing},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.eng.images["hello:1"] = tc.local
				f.eng.registrySilent = tc.silent
				f.eng.pullTime = 50 * time.Second
				f.startAgent()
				f.createTasks(newTask("a", 0))

				settle(2 * time.Second)
				if st := f.status("a"); st.State != tc.want {
					t.Errorf("after 2 s: %+v", st)
				}

				st := f.waitForState("a", swarm.TaskStateRunning)
				if strings.Contains(st.Message, "did not respond") != (tc.local && tc.silent) {
					t.Errorf("message %q", st.Message)
				}
			})
		})
	}
}

func TestUnavailableEngineIsNotAMissingImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		settle(time.Second)

		f.eng.setFaults(func(_, _ string) error { return errdefs.ErrUnavailable })
		f.createTasks(newTask("a", 0))
		settle(5 * time.Second)

		f.eng.setFaults(nil)
		f.waitForState("a", swarm.TaskStateRunning)
	})
}

// The engine runs one pull of an image at a time, so a pull with other credentials is silent while it waits.
func TestQueuedPullIsNotASilentRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.eng.pullTime = 50 * time.Second
		f.startAgent()
		f.createTasks(newTask("a", 0))
		settle(time.Second)

		f.eng.registrySilent = true
		auth := base64.URLEncoding.EncodeToString([]byte(`{"username":"ada"}`))
		f.update(func(tx *store.Tx) {
			tx.Write(store.Create(&cluster.Credentials{
				ID:   "svc",
				Auth: map[string]string{cluster.Repository("hello:1"): auth},
			}))
		})
		f.createTasks(newTask("b", 0))

		if st := f.waitForState("b", swarm.TaskStateRunning); st.Message != "started" || f.eng.count("Pull") != 2 {
			t.Errorf("after %d pulls: %s", f.eng.count("Pull"), st.Message)
		}
	})
}

func TestATaskWithEarlierFilesKeepsTheirImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.startAgent()
		f.createTasks(newTask("a", 0))
		f.waitForState("a", swarm.TaskStateRunning)
		f.setDesired("a", swarm.TaskStateShutdown)
		f.waitForState("a", swarm.TaskStateShutdown)
		pulls := f.eng.count("Pull")

		next := newTask("b", 0)
		next.Files.From = "a"
		f.createTasks(next)
		f.waitForState("b", swarm.TaskStateRunning)
		if got := f.eng.count("Pull") - pulls; got > 0 {
			t.Errorf("got %d pulls of the tag, want the image of the earlier container", got)
		}
	})
}
