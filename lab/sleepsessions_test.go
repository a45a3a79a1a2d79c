package lab_test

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
	sl.needSoftware()
	sl.createSwarm(1, 1)
	sl.enableEdge(1)
	sl.shoal(1, "deploy", "-f", sl.writeTempFile(scriptedCache))

	want := func(want string, args ...string) {
		t.Helper()
		if got := sl.shoal(1, args...); !strings.Contains(strings.Join(strings.Fields(got), " "), want) {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
	putToSleep := func() { sl.shoal(1, "stack", "sleep", "app") }

	putToSleep()
	want("sh did not pass SIGTERM on to redis-server", "status", "app")
	withExec := strings.Replace(scriptedCache, "redis-server", "exec redis-server", 1)
	sl.shoal(1, "deploy", "-f", sl.writeTempFile(withExec))
	sl.shoal(1, "exec", "app_redis.1", "redis-cli", "set", "key", "saved")
	putToSleep()
	sl.waitFor(time.Minute, "the advice has ended the alert", func(context.Context) error {
		if got := sl.shoal(1, "status", "app"); strings.Contains(got, "killed") {
			return errors.New(got)
		}
		return nil
	})

	want("started", "logs", "app_web.1")
	want("The stack is asleep", "status", "app")

	note := sl.writeTempFile("precious")
	sl.shoal(1, "cp", note, "app_web.1:/first")
	putToSleep()
	sl.shoal(1, "compose", "-p", "app", "cp", note, "web:/second")
	putToSleep()
	stopped := sl.shoal(1, "ps", "--quiet", "--filter", "status=exited", "--filter", "name=app_web")
	sl.shoal(1, "cp", note, stopped+":/third")
	putToSleep()
	want("A /second A /third", "diff", "app_web.1")

	putToSleep()
	copied := filepath.Join(t.TempDir(), "copied")
	sl.shoal(1, "cp", "app_web.1:/third", copied)
	if got, err := os.ReadFile(copied); string(got) != "precious" {
		t.Errorf("the copy out of the container: got %q, %v; want %q", got, err, "precious")
	}

	putToSleep()
	prepared := sl.shoal(1, "ps", "--quiet", "--filter", "status=created", "--filter", "name=app_web")
	sl.shoal(1, "commit", prepared, "saved")
	want("precious", "run", "--rm", "saved", "cat", "/first")
	want("saved", "exec", "app_redis.1", "redis-cli", "get", "key")

	sl.shoal(1, "exec", "-d", "app_web.1", "sleep", "9999")
	sl.wantRefusal(1, []string{"app_web has an exec"}, "stack", "sleep", "app")
	sl.shoal(1, "exec", "app_web.1", "killall", "sleep")
	putToSleep()
}
