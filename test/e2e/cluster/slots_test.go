package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestOneTaskPerSlot disturbs a pinned service whose tasks ignore the stop signal and keep writing their names to a
// volume. If two ever run together, their names alternate.
func TestOneTaskPerSlot(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.CreateSwarm(2, 1)
	tl.CLI(1, "service", "create", "--detach", "--name", "db", "--constraint", "node.role==worker",
		"--mount", "type=volume,src=data,dst=/data", "--stop-grace-period", "3s", "--restart-delay", "3s",
		"busybox:latest", "sh", "-c", "while :; do hostname >>/data/log; sleep 0.1; done")

	// waitContainer returns the worker's only container, once that is not old and its task is running.
	waitContainer := func(old string) (id string) {
		tl.WaitFor(time.Minute, "one container runs", func(context.Context) error {
			ids := strings.Fields(tl.CLI(2, "container", "ls", "-q"))
			if len(ids) != 1 || ids[0] == old {
				return fmt.Errorf("running: %v", ids)
			}

			id = ids[0]
			return nil
		})
		tl.WaitRunning(1, "db", 1, 30*time.Second)
		return id
	}
	whileCut := func(do func()) {
		if err := tl.Cut(t.Context(), 2); err != nil {
			t.Fatal(err)
		}

		tl.WaitNodeStatus(1, 2, "Down", 30*time.Second)
		do()
		if err := tl.Heal(t.Context(), 2); err != nil {
			t.Fatal(err)
		}

		tl.WaitNodeStatus(1, 2, "Ready", time.Minute)
	}

	first := waitContainer("")
	whileCut(func() {})
	tl.WaitRunning(1, "db", 1, 30*time.Second)
	if got := waitContainer(""); got != first {
		t.Errorf("container %s was replaced by %s", first, got)
	}

	whileCut(func() { tl.CLI(1, "service", "update", "--detach", "--force", "db") })
	second := waitContainer(first)

	tl.CLI(2, "container", "restart", second)
	third := waitContainer(second)
	tl.WantRefusal(2, []string{"has ended"}, "container", "start", second)

	writers := slices.Compact(strings.Fields(tl.CLI(2, "exec", third, "sh",
		"-c", "hostname >>/data/log; cat /data/log")))
	if len(writers) != 3 {
		t.Errorf("want three writers, one after the other: %v", writers)
	}
}
