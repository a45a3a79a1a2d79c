package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

const (
	churnTasks   = 100
	churnTimeout = 5 * time.Minute // for each step

	// Limits of anonymous memory, in KB.
	maxShimMemory   = 16 << 10
	maxDaemonMemory = 64 << 10
)

// TestChurn starts and removes tasks for SHOAL_DURATION, half of it with each runtime. A steady service with
// health checks keeps some shims alive throughout. Neither they nor the daemon may gather descriptors or memory.
func TestChurn(t *testing.T) {
	testsize.RequireFull(t)
	duration := testsize.Duration(t)

	for _, runtime := range []string{"runc", "crun"} {
		t.Run(runtime, func(t *testing.T) {
			tl := e2e.NewLab(t, 1)
			tl.RestartWith(1, "default-runtime", runtime)
			tl.CreateSwarm(1, 1)
			churnUntil(tl, time.Now().Add(duration/2))
		})
	}
}

// churnUntil runs at least three rounds. The first sets the number of descriptors that each process may keep.
func churnUntil(tl *e2e.TestLab, end time.Time) {
	tl.CLI(1, "service", "create", "--quiet", "--detach", "--name", "steady", "--replicas", "3",
		"--health-cmd", "echo well", "--health-interval", "1s", "busybox", "sleep", "1000000")
	tl.WaitRunning(1, "steady", 3, churnTimeout)
	shims := listShims(tl, 1)
	daemon := readStatus(tl, shims[0], "PPid")

	cycleTasks(tl)
	budgets := []processBudget{newProcessBudget("daemon", daemon, maxDaemonMemory)}
	for _, shim := range shims {
		budgets = append(budgets, newProcessBudget("shim", shim, maxShimMemory))
	}

	for round := 2; round <= 3 || time.Now().Before(end); round++ {
		cycleTasks(tl)
		if now := listShims(tl, 1); !slices.Equal(now, shims) {
			tl.T.Fatalf("the steady tasks have the shims %v, had %v", now, shims)
		}

		line := fmt.Sprint(round*churnTasks, " tasks")
		for _, b := range budgets {
			line += "; " + waitWithinBudget(tl, b)
		}
		tl.T.Log(line)
	}
}

// cycleTasks creates a service, and removes it once it runs.
func cycleTasks(tl *e2e.TestLab) {
	tl.CLI(1, "service", "create", "--quiet", "--detach", "--name", "brief", "--replicas", strconv.Itoa(churnTasks),
		"hello:1")
	tl.WaitRunning(1, "brief", churnTasks, churnTimeout)

	tl.CLI(1, "service", "rm", "brief")
	tl.WaitFor(churnTimeout, "the containers are removed", func(context.Context) error {
		if left := tl.CLI(1, "ps", "--all", "--quiet", "--filter", "name=brief"); left != "" {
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
	return processBudget{name, pid, e2e.CountDescriptors(pid) + e2e.SpareDescriptors, memory}
}

// waitWithinBudget waits until a process has released what exceeds b, and describes what it holds then.
func waitWithinBudget(tl *e2e.TestLab, b processBudget) (usage string) {
	tl.WaitFor(churnTimeout, "the "+b.name+" is within its budget", func(context.Context) error {
		descriptors, memory := e2e.CountDescriptors(b.pid), readStatus(tl, b.pid, "RssAnon")
		usage = fmt.Sprintf("%s: %d descriptors, %d KB", b.name, descriptors, memory)
		if descriptors > b.descriptors || memory > b.memory {
			return fmt.Errorf("%s; want at most %d and %d KB", usage, b.descriptors, b.memory)
		}
		return nil
	})
	return usage
}
