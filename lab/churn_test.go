package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/testsize"
)

const (
	churnTasks   = 100
	churnTimeout = 5 * time.Minute // for each step

	// Limits of anonymous memory, in KB.
	maxShimMemory   = 16 << 10
	maxDaemonMemory = 64 << 10
	// spareDescriptors allows for pooled connections. A leak of one for each task exceeds it in a few rounds.
	spareDescriptors = 8
)

// TestChurn starts and removes tasks for SHOAL_DURATION, half of it with each runtime. A steady service with
// health checks keeps some shims alive throughout. Neither they nor the daemon may gather descriptors or memory.
func TestChurn(t *testing.T) {
	testsize.RequireFull(t)
	duration := testsize.Duration(t)

	for _, runtime := range []string{"runc", "crun"} {
		t.Run(runtime, func(t *testing.T) {
			tl := newTestLab(t, 1)
			tl.restartWith(1, "default-runtime", runtime)
			tl.createSwarm(1, 1)
			tl.churnUntil(time.Now().Add(duration / 2))
		})
	}
}

// churnUntil runs at least three rounds. The first sets the number of descriptors that each process may keep.
func (tl *testLab) churnUntil(end time.Time) {
	tl.shoal(1, "service", "create", "--quiet", "--detach", "--name", "steady", "--replicas", "3",
		"--health-cmd", "echo well", "--health-interval", "1s", "busybox", "sleep", "1000000")
	tl.waitRunning(1, "steady", 3, churnTimeout)
	shims := tl.listShims(1)
	daemon := tl.readStatus(shims[0], "PPid")

	tl.cycleTasks()
	budgets := []processBudget{newProcessBudget("daemon", daemon, maxDaemonMemory)}
	for _, shim := range shims {
		budgets = append(budgets, newProcessBudget("shim", shim, maxShimMemory))
	}

	for round := 2; round <= 3 || time.Now().Before(end); round++ {
		tl.cycleTasks()
		if now := tl.listShims(1); !slices.Equal(now, shims) {
			tl.t.Fatalf("the steady tasks have the shims %v, had %v", now, shims)
		}

		line := fmt.Sprint(round*churnTasks, " tasks")
		for _, b := range budgets {
			line += "; " + tl.waitWithinBudget(b)
		}
		tl.t.Log(line)
	}
}

// cycleTasks creates a service, and removes it once it runs.
func (tl *testLab) cycleTasks() {
	tl.shoal(1, "service", "create", "--quiet", "--detach", "--name", "brief", "--replicas", strconv.Itoa(churnTasks),
		"hello:1")
	tl.waitRunning(1, "brief", churnTasks, churnTimeout)

	tl.shoal(1, "service", "rm", "brief")
	tl.waitFor(churnTimeout, "the containers are removed", func(context.Context) error {
		if left := tl.shoal(1, "ps", "--all", "--quiet", "--filter", "name=brief"); left != "" {
			return fmt.Errorf("these are left: %s", left)
		}
		return nil
	})
}

// processBudget holds the most that a process may keep between two rounds.
type processBudget struct {
	name        string
	pid         int
	descriptors int
	memory      int // KB
}

func newProcessBudget(name string, pid, memory int) processBudget {
	return processBudget{name, pid, countDescriptors(pid) + spareDescriptors, memory}
}

// countDescriptors leaves out the metrics history, which keeps a bounded number of files open for a minute or two.
func countDescriptors(pid int) (n int) {
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // readStatus notices if the process is gone
	for _, link := range links {
		if target, err := os.Readlink(link); err == nil && !strings.Contains(target, "/data/history/") {
			n++
		}
	}
	return n
}

// waitWithinBudget waits until a process has released what exceeds b, and describes what it holds then.
func (tl *testLab) waitWithinBudget(b processBudget) (usage string) {
	tl.waitFor(churnTimeout, "the "+b.name+" is within its budget", func(context.Context) error {
		descriptors, memory := countDescriptors(b.pid), tl.readStatus(b.pid, "RssAnon")
		usage = fmt.Sprintf("%s: %d descriptors, %d KB", b.name, descriptors, memory)
		if descriptors > b.descriptors || memory > b.memory {
			return fmt.Errorf("%s; want at most %d and %d KB", usage, b.descriptors, b.memory)
		}
		return nil
	})
	return usage
}
