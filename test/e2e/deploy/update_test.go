package deploy_test

import (
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// waitVersion waits until the given number of tasks respond, and checks that all have the version.
func waitVersion(tl *e2e.TestLab, version string, tasks int) {
	tl.T.Helper()
	for task, a := range tl.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.2:8080", tasks, 20*time.Second) {
		if a["version"] != version {
			tl.T.Errorf("task %s has version %s, want %s", task, a["version"], version)
		}
	}
}

// TestRollingUpdate runs updates, rollbacks and failing updates under load.
func TestRollingUpdate(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)
	tl.CLI(1, "service", "create", "--quiet", "--name", "hello", "--replicas", "6", "--publish", "8080:80",
		"--update-order", "start-first", "--update-parallelism", "2", "--update-monitor", "1s",
		"--rollback-order", "start-first", "--rollback-parallelism", "3", "--rollback-monitor", "1s", "hello:1")
	waitVersion(tl, "1", 6)

	tl.UnderTraffic("update, start first", func() {
		out, ok := tl.DockerCLI(1, "service", "update", "--image", "hello:2", "hello")
		if !ok {
			out = tl.CLI(1, "service", "update", "--image", "hello:2", "hello")
		}

		if !strings.Contains(out, "converged") {
			t.Errorf("the client does not say that the service has converged:\n%s", out)
		}
	})
	tl.WaitUpdateStatus("hello", "completed: update completed", 10*time.Second)
	waitVersion(tl, "2", 6)

	tl.UnderTraffic("rollback", func() {
		if _, ok := tl.DockerCLI(1, "service", "rollback", "hello"); !ok {
			tl.CLI(1, "service", "rollback", "hello")
		}
	})
	tl.WaitUpdateStatus("hello", "rollback_completed: rollback completed", 10*time.Second)
	waitVersion(tl, "1", 6)

	tl.UnderTraffic("update, stop first", func() {
		tl.CLI(1, "service", "update", "--quiet", "--update-order", "stop-first", "--image", "hello:2", "hello")
	})
	waitVersion(tl, "2", 6)

	before := tl.WaitRunning(1, "hello", 6, 10*time.Second)
	tl.UnderTraffic("a version that is not there", func() {
		tl.CLI(1, "service", "update", "-d", "--update-order", "start-first", "--image", "hello:nope", "hello")
		tl.WaitUpdateStatus("hello", "paused: update paused due to failure or early termination of task ",
			20*time.Second)
	})
	waitVersion(tl, "2", 6)
	tl.UnderTraffic("the way back from it", func() {
		tl.CLI(1, "service", "update", "--quiet", "--update-failure-action", "rollback",
			"--image", "hello:2", "hello")
	})
	tl.UnderTraffic("a version that is not there, with rollback", func() {
		tl.CLI(1, "service", "update", "-d", "--image", "hello:nope", "hello")
		tl.WaitUpdateStatus("hello", "rollback_completed: rollback completed", 30*time.Second)
	})
	waitVersion(tl, "2", 6)
	kept := map[string]bool{}
	for _, task := range tl.WaitRunning(1, "hello", 6, 10*time.Second) {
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

	tl.UnderTraffic("force", func() { tl.CLI(1, "service", "update", "--quiet", "--force", "hello") })
	for _, task := range tl.WaitRunning(1, "hello", 6, 10*time.Second) {
		if kept[task.ID] {
			t.Errorf("task %s was not restarted by force", task.Name)
		}
	}

	after := tl.WaitRunning(1, "hello", 6, 10*time.Second)
	tl.CLI(1, "service", "update", "--quiet", "--label-add", "a=b", "--replicas", "7", "hello")
	kept = map[string]bool{}
	for _, task := range tl.WaitRunning(1, "hello", 7, 10*time.Second) {
		kept[task.ID] = true
	}

	for _, b := range after {
		if !kept[b.ID] {
			t.Errorf("task %s was replaced for a label", b.Name)
		}
	}

	tl.WantRefusal(1, []string{"other flags may not be combined with --rollback"}, "service", "update",
		"--rollback", "--image", "hello:1", "hello")
	tl.CLI(1, "service", "create", "-d", "--name", "new", "--replicas", "0", "hello:1")
	tl.WantRefusal(1, []string{"does not have a previous spec"}, "service", "rollback", "new")
}
