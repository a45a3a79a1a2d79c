package cluster_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// readStatus returns a number from a process's status file.
func readStatus(tl *e2e.TestLab, pid int, field string) (n int) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, value, _ := strings.Cut(string(status), "\n"+field+":")
	if _, err := fmt.Sscan(value, &n); err != nil {
		tl.T.Fatalf("%s of process %d: %v", field, pid, err)
	}
	return n
}

// listShims returns the PIDs of the shims of host n's running containers.
func listShims(tl *e2e.TestLab, n int) (shims []int) {
	inspect := append([]string{"inspect", "--format", "{{.State.Pid}}"}, strings.Fields(tl.CLI(n, "ps", "-q"))...)
	for field := range strings.FieldsSeq(tl.CLI(n, inspect...)) {
		pid, _ := strconv.Atoi(field)
		shim := readStatus(tl, pid, "PPid")
		if shim <= 1 {
			tl.T.Fatalf("process %d has no shim", pid)
		}

		shims = append(shims, shim)
	}

	slices.Sort(shims)
	return slices.Compact(shims)
}

// A shim's death costs a service some of its tasks on that node. They are replaced, and the others keep running.
func TestServiceSurvivesAShim(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.CLI(1, "service", "create", "--quiet", "--detach", "--name", "hello", "--replicas", "6",
		"--restart-delay", "1ms", "--publish", "8080:80", "hello:1")
	before := tl.WaitRunning(1, "hello", 6, time.Minute)

	if err := syscall.Kill(listShims(tl, 1)[0], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}

	tl.WaitFor(time.Minute, "two tasks are replaced", func(ctx context.Context) error {
		now, err := tl.RunningTasks(ctx, 1, "hello")
		kept := 0
		for _, task := range now {
			if slices.ContainsFunc(before, func(old lab.Task) bool { return old.ID == task.ID }) {
				kept++
			}
		}

		if err == nil && (len(now) != 6 || kept != 4) {
			return fmt.Errorf("%d run, %d of them from before", len(now), kept)
		}
		return err
	})
	tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.1:8080", 6, time.Minute)
}
