package deploy_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// scriptedCache starts Redis from a shell, which does not pass the stop signal on.
const scriptedCache = `name: app
services:
  web:
    image: busybox
    init: true
    command: [sh, -c, "echo started; exec httpd -f -h /etc"]
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.http: "http://app.example.test=80", shoal.sleep-after: 1h}
  redis:
    image: redis:7
    init: true
    entrypoint: [sh, -c, "cd /tmp; redis-server; echo ended"]
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.sleep-after: 1h}
`

func TestSleepCutsNothingOff(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	sl.NeedSoftware()
	sl.CreateSwarm(1, 1)
	sl.EnableEdge(1)
	sl.CLI(1, "deploy", "-f", sl.WriteTempFile(scriptedCache))

	want := func(want string, args ...string) {
		t.Helper()
		if got := sl.CLI(1, args...); !strings.Contains(strings.Join(strings.Fields(got), " "), want) {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
	putToSleep := func() { sl.CLI(1, "stack", "sleep", "app") }

	putToSleep()
	want("sh did not pass SIGTERM on to redis-server", "status", "app")
	withExec := strings.Replace(scriptedCache, "redis-server", "exec redis-server", 1)
	sl.CLI(1, "deploy", "-f", sl.WriteTempFile(withExec))
	sl.CLI(1, "exec", "app_redis.1", "redis-cli", "set", "key", "saved")
	putToSleep()
	sl.WaitFor(time.Minute, "the advice has ended the alert", func(context.Context) error {
		if got := sl.CLI(1, "status", "app"); strings.Contains(got, "killed") {
			return errors.New(got)
		}
		return nil
	})

	want("started", "logs", "app_web.1")
	want("The stack is asleep", "status", "app")

	note := sl.WriteTempFile("precious")
	sl.CLI(1, "cp", note, "app_web.1:/first")
	putToSleep()
	sl.CLI(1, "compose", "-p", "app", "cp", note, "web:/second")
	putToSleep()
	stopped := sl.CLI(1, "ps", "--quiet", "--filter", "status=exited", "--filter", "name=app_web")
	sl.CLI(1, "cp", note, stopped+":/third")
	putToSleep()
	want("A /second A /third", "diff", "app_web.1")

	putToSleep()
	copied := filepath.Join(t.TempDir(), "copied")
	sl.CLI(1, "cp", "app_web.1:/third", copied)
	if got, err := os.ReadFile(copied); string(got) != "precious" {
		t.Errorf("the copy out of the container: got %q, %v; want %q", got, err, "precious")
	}

	putToSleep()
	prepared := sl.CLI(1, "ps", "--quiet", "--filter", "status=created", "--filter", "name=app_web")
	sl.CLI(1, "commit", prepared, "saved")
	want("precious", "run", "--rm", "saved", "cat", "/first")
	want("saved", "exec", "app_redis.1", "redis-cli", "get", "key")

	sl.CLI(1, "exec", "-d", "app_web.1", "sleep", "9999")
	sl.WantRefusal(1, []string{"app_web has an exec"}, "stack", "sleep", "app")
	sl.CLI(1, "exec", "app_web.1", "killall", "sleep")
	putToSleep()
}
