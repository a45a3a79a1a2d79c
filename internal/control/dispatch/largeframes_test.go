package dispatch_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestANodesTasksMayExceedAFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, count = 1 << 20, protocol.MaxFrameBytes>>20 + 1
		w := newWorld(t, "m1", "n1")
		spec := &swarm.ContainerSpec{Labels: map[string]string{"note": strings.Repeat("x", size)}}
		for i := range count {
			task := newTask(fmt.Sprint("t", i), "n1", 0)
			task.Slot, task.Spec.ContainerSpec = i+1, spec
			w.create(task)
		}

		session, err := openSession(t, w.dial(w.startLeader(), "n1"), protocol.SessionRequest{Level: cluster.Level})
		if err != nil {
			t.Fatal(err)
		}
		if f, ok := <-session.frames; !ok || !f.Complete || len(f.Tasks) != count {
			t.Errorf("got a frame: %t; want a complete one with %d tasks", ok, count)
		}
	})
}
