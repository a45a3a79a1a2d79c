package lab_test

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// A shim's death costs a service some of its tasks on that node. They are replaced, and the others keep running.
func TestServiceSurvivesAShim(t *testing.T) {
	tl := newTestLab(t, 1)
	tl.createSwarm(1, 1)
	tl.shoal(1, "service", "create", "--quiet", "--detach", "--name", "hello", "--replicas", "6",
		"--restart-delay", "1ms", "--publish", "8080:80", "hello:1")
	before := tl.waitRunning(1, "hello", 6, time.Minute)

	pid := tl.shoal(1, "inspect", "--format", "{{.State.Pid}}", strings.Fields(tl.shoal(1, "ps", "-q"))[0])
	parent, _ := exec.Command("ps", "-o", "ppid=", "-p", strings.TrimSpace(pid)).Output()
	shim, err := strconv.Atoi(strings.TrimSpace(string(parent)))
	if err != nil || shim <= 1 {
		t.Fatalf("the parent of process %s is %q", pid, parent)
	}
	if err := syscall.Kill(shim, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}

	tl.waitFor(time.Minute, "two tasks are replaced", func(ctx context.Context) error {
		now, err := tl.runningTasks(ctx, 1, "hello")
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
	tl.waitAllRespond(lab.ClientNamespace, "http://198.18.0.1:8080", 6, time.Minute)
}
