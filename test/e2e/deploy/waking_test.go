package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// slowServers has a server that listens late, and one whose health check runs rarely.
const slowServers = `services:
  late:
    image: busybox
    init: true
    command: [sh, -c, "sleep 4; echo the page >/tmp/index.html; exec httpd -f -h /tmp"]
    deploy: {labels: {shoal.http: "http://late.example.test", shoal.sleep-after: 1h}}
---
services:
  checked:
    image: busybox
    init: true
    command: [sh, -c, "echo the page >/tmp/index.html; exec httpd -f -h /tmp"]
    healthcheck: {test: "wget -qO- 127.0.0.1", interval: 40s}
    deploy: {labels: {shoal.http: "http://checked.example.test", shoal.sleep-after: 1h}}
`

// wakeByRequest waits until a stack sleeps, and wants the next request to get its page.
func wakeByRequest(sl e2e.SleepLab, stack string) {
	sl.T.Helper()
	sl.WaitAsleep(stack)

	began := time.Now()
	sl.Check(sl.CheckPage(stack, "", "the page"))
	sl.T.Logf("%s has answered after %s", stack, time.Since(began).Round(time.Millisecond))
}

// waitAwakeBecause waits until a stack gives a reason for being awake. It fails at once if the stack sleeps.
func waitAwakeBecause(sl e2e.SleepLab, stack, reason string) {
	sl.T.Helper()
	sl.WaitFor(time.Minute, stack+" is awake because "+reason, func(context.Context) error {
		_, got := sl.CallAPI(1, http.MethodGet, shoalapi.PathStackSleep.For(stack), "")
		if !strings.Contains(got, `"awake"`) {
			sl.T.Fatalf("got %s, want a stack that is awake because %s", got, reason)
		}
		if !strings.Contains(got, reason) {
			return errors.New(got)
		}
		return nil
	})
}

// TestWakingInSwarmMode deploys as `docker stack deploy` does, where no task otherwise waits for its port.
func TestWakingInSwarmMode(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	sl.CreateSwarm(1, 1)
	sl.EnableEdge(1)

	late, checked, _ := strings.Cut(slowServers, "---\n")
	for stack, file := range map[string]string{"late": late, "checked": checked} {
		sl.CLI(1, "stack", "deploy", "--wait", "-c", sl.WriteTempFile(file), stack)
		sl.CLI(1, "stack", "sleep", stack)
		wakeByRequest(sl, stack)
	}

	sl.CLI(1, "exec", "-d", "late_late.1", "sleep", "9999")
	sl.CLI(1, "service", "update", "--detach", "--label-add", "shoal.sleep-after=10s", "late_late")
	sl.CLI(1, "service", "update", "--detach", "--label-add", "shoal.sleep-after=30s", "checked_checked")
	sl.WaitAsleep("checked")
	waitAwakeBecause(sl, "late", "has an exec")

	sl.CLI(1, "exec", "late_late.1", "killall", "sleep")
	sl.WaitAsleep("late")
}

// TestWakingAWholeStack runs testdata/waking.yaml. Its worker polls, and has a health check that writes and prints.
func TestWakingAWholeStack(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	sl.NeedSoftware()
	sl.CreateSwarm(1, 1)
	sl.EnableEdge(1)

	file, err := os.ReadFile("testdata/waking.yaml")
	sl.Check(err)
	sl.CLI(1, "service", "create", "--quiet", "--name", "outside", "--publish", "2379:6379", "redis:7")
	withOutside := strings.ReplaceAll(string(file), "${OUTSIDE}", sl.Host(1).Addr)
	sl.CLI(1, "deploy", "-p", "shop", "-f", sl.WriteTempFile(withOutside))
	wakeByRequest(sl, "shop")

	const jobsOfEachKind = 4
	push := []string{"exec", "shop_redis.1", "redis-cli", "rpush", "jobs"}
	for _, kind := range []string{"log", "file", "call"} {
		for i := range jobsOfEachKind {
			push = append(push, fmt.Sprint(kind, i))
		}
	}
	sl.CLI(1, push...)

	for _, output := range []string{"written a log line", "written a file", "used a connection to the outside"} {
		waitAwakeBecause(sl, "shop", "shop_worker has "+output)
	}
	sl.WaitAsleep("shop")

	// Redis has saved its data as it stopped.
	if got := sl.CLI(1, "exec", "shop_redis.1", "redis-cli", "get", "done"); !strings.HasSuffix(got, "12") {
		t.Errorf("got %q finished jobs, want 12", got)
	}
}
