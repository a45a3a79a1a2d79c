package agent_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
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
