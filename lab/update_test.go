package lab_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// waitVersion waits until the given number of tasks respond, and checks that all have the version.
func (tl *testLab) waitVersion(version string, tasks int) {
	tl.t.Helper()
	for task, a := range tl.waitAllRespond(lab.ClientNamespace, "http://198.18.0.2:8080", tasks, 20*time.Second) {
		if a["version"] != version {
			tl.t.Errorf("task %s has version %s, want %s", task, a["version"], version)
		}
	}
}

// waitUpdateStatus waits until the "state: message" of the service's update starts with text.
func (tl *testLab) waitUpdateStatus(service, text string, timeout time.Duration) {
	tl.t.Helper()
	tl.waitFor(timeout, service+" is "+text, func(context.Context) error {
		out, err := tl.tryShoal(1, "service", "inspect", service,
			"--format", "{{with .UpdateStatus}}{{.State}}: {{.Message}}{{end}}")
		if err == nil && !strings.HasPrefix(out, text) {
			err = fmt.Errorf("it is %s", out)
		}
		return err
	})
}

// TestRollingUpdate runs updates, rollbacks and failing updates under load.
func TestRollingUpdate(t *testing.T) {
	tl := newTestLab(t, 3)
	tl.createSwarm(3, 1)
	tl.shoal(1, "service", "create", "--quiet", "--name", "hello", "--replicas", "6", "--publish", "8080:80",
		"--update-order", "start-first", "--update-parallelism", "2", "--update-monitor", "1s",
		"--rollback-order", "start-first", "--rollback-parallelism", "3", "--rollback-monitor", "1s", "hello:1")
	tl.waitVersion("1", 6)

	tl.underTraffic("update, start first", func() {
		out, ok := tl.docker(1, "service", "update", "--image", "hello:2", "hello")
		if !ok {
			out = tl.shoal(1, "service", "update", "--image", "hello:2", "hello")
		}

		if !strings.Contains(out, "converged") {
			t.Errorf("the client does not say that the service has converged:\n%s", out)
		}
	})
	tl.waitUpdateStatus("hello", "completed: update completed", 10*time.Second)
	tl.waitVersion("2", 6)

	tl.underTraffic("rollback", func() {
		if _, ok := tl.docker(1, "service", "rollback", "hello"); !ok {
			tl.shoal(1, "service", "rollback", "hello")
		}
	})
	tl.waitUpdateStatus("hello", "rollback_completed: rollback completed", 10*time.Second)
	tl.waitVersion("1", 6)

	tl.underTraffic("update, stop first", func() {
		tl.shoal(1, "service", "update", "--quiet", "--update-order", "stop-first", "--image", "hello:2", "hello")
	})
	tl.waitVersion("2", 6)

	before := tl.waitRunning(1, "hello", 6, 10*time.Second)
	tl.underTraffic("a version that is not there", func() {
		tl.shoal(1, "service", "update", "-d", "--update-order", "start-first", "--image", "hello:nope", "hello")
		tl.waitUpdateStatus("hello", "paused: update paused due to failure or early termination of task ",
			20*time.Second)
	})
	tl.waitVersion("2", 6)
	tl.underTraffic("the way back from it", func() {
		tl.shoal(1, "service", "update", "--quiet", "--update-failure-action", "rollback",
			"--image", "hello:2", "hello")
	})
	tl.underTraffic("a version that is not there, with rollback", func() {
		tl.shoal(1, "service", "update", "-d", "--image", "hello:nope", "hello")
		tl.waitUpdateStatus("hello", "rollback_completed: rollback completed", 30*time.Second)
	})
	tl.waitVersion("2", 6)
	kept := map[string]bool{}
	for _, task := range tl.waitRunning(1, "hello", 6, 10*time.Second) {
		kept[task.ID] = true
	}

	lost := 0
	for _, b := range before {
		if !kept[b.ID] {
			lost++
		}
	}

	if lost == len(before) {
		t.Error("none of the tasks that ran before the bad updates runs after them")
	}

	tl.underTraffic("force", func() { tl.shoal(1, "service", "update", "--quiet", "--force", "hello") })
	for _, task := range tl.waitRunning(1, "hello", 6, 10*time.Second) {
		if kept[task.ID] {
			t.Errorf("task %s was not restarted by force", task.Name)
		}
	}

	after := tl.waitRunning(1, "hello", 6, 10*time.Second)
	tl.shoal(1, "service", "update", "--quiet", "--label-add", "a=b", "--replicas", "7", "hello")
	kept = map[string]bool{}
	for _, task := range tl.waitRunning(1, "hello", 7, 10*time.Second) {
		kept[task.ID] = true
	}

	for _, b := range after {
		if !kept[b.ID] {
			t.Errorf("task %s was replaced for a label", b.Name)
		}
	}

	tl.wantRefusal(1, []string{"other flags may not be combined with --rollback"}, "service", "update",
		"--rollback", "--image", "hello:1", "hello")
	tl.shoal(1, "service", "create", "-d", "--name", "new", "--replicas", "0", "hello:1")
	tl.wantRefusal(1, []string{"does not have a previous spec"}, "service", "rollback", "new")
}
