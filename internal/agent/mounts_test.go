package agent_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

func TestTaskWaitsForItsMountedImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.eng.pullTime = 50 * time.Second
		f.startAgent()

		task := newTask("a", 0)
		image := "hello:1@sha256:" + strings.Repeat("b", 64)
		f.eng.images[image] = true
		task.Spec.ContainerSpec.Image = image
		files := "swarm.alt/shop/files@sha256:" + strings.Repeat("a", 64)
		f.eng.remote[files] = true
		task.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeImage, Source: files, Target: "/html"}}
		f.createTasks(task)

		settle(10 * time.Second)
		if st := f.status("a"); st.State != swarm.TaskStatePreparing {
			t.Errorf("while the files are on their way: %+v, want preparing", st)
		}

		f.waitForState("a", swarm.TaskStateRunning)
	})
}
