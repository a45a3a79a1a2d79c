package lab_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// folder is a project of the stack "shop" that a test deploys again and again.
type folder struct {
	*testLab
	dir string
}

func (tl *testLab) newFolder() folder { return folder{tl, tl.t.TempDir()} }

func (f folder) write(name, text string) {
	f.check(os.WriteFile(filepath.Join(f.dir, name), []byte(text), 0o644))
}

func (f folder) deploy(compose string, flags ...string) string {
	f.t.Helper()
	f.write("compose.yaml", compose)

	ctx, cancel := context.WithTimeout(f.t.Context(), 4*time.Minute)
	defer cancel()

	args := []string{"deploy", "-p", "shop", "--timeout", "3m", "-f", filepath.Join(f.dir, "compose.yaml")}
	out, err := f.Shoal(ctx, 1, append(args, flags...)...)
	f.check(err)
	return out
}

// TestImageVolumesStay follows the data in an image's VOLUME from a task that has it in an anonymous volume, as in
// the mode swarm, through a change of the mode, a crash, a release, a drain and the stack's removal.
func TestImageVolumesStay(t *testing.T) {
	tl := newTestLab(t, 3)
	tl.createSwarm(3, 1)

	// Each task adds its version to the data, and each build gives the image other modules.
	f := tl.newFolder()
	deploy := func(version int, flags ...string) {
		t.Helper()
		f.write("Dockerfile", fmt.Sprintf("FROM busybox\nRUN mkdir /node_modules; echo %d >/node_modules/v\n"+
			"VOLUME /data\n", version))
		f.deploy(`
services:
  db:
    build: .
    init: true
    command: sh -c 'cat /node_modules/v >>/data/rows; cp /data/rows /own; exec sleep 9999'
    volumes: [/node_modules, /own]
    deploy:
      update_config: {monitor: 100ms}
      restart_policy: {delay: 1ms}
`, flags...)
	}
	want := func(rows string) {
		t.Helper()
		tl.waitOutput(1, strings.ReplaceAll(rows, " ", "\n"), "exec", "shop_db.1", "cat", "/own/rows")
	}

	deploy(1, "--mode", "swarm")
	want("1")
	deploy(1, "--mode", "compose")
	want("1 1")
	_, _ = tl.tryShoal(1, "exec", "shop_db.1", "killall", "-9", "sleep") // the exec may die with its container
	want("1 1 1")
	deploy(2)
	want("1 1 1 2")

	node := tl.shoal(1, "service", "ps", "-f", "desired-state=running", "--format", "{{.Node}}", "shop_db")
	tl.shoal(1, "node", "update", "--availability", "drain", node)
	want("1 1 1 2 2")

	tl.shoal(1, "stack", "rm", "--wait", "shop")
	deploy(3)
	want("1 1 1 2 2 3")
}

// TestProgramsStartAsUnderCompose has a seed without `restart`, and a server that is unhealthy until its own name answers
// and another service has set it up. That server exits with 0 when its machine shuts down.
func TestProgramsStartAsUnderCompose(t *testing.T) {
	tl := newTestLab(t, 1)
	tl.createSwarm(1, 1)
	tl.newFolder().deploy(`
services:
  api:
    image: busybox
    command: sh -c 'trap "exit 0" TERM; httpd -h /d; sleep 9999 & wait'
    volumes: [data:/d]
    healthcheck:
      test: echo >>/d/checks; timeout 5 wget -qO- http://api/rows
      interval: 200ms
      retries: 1
  seed:
    image: busybox
    command: sh -c 'until [ $$(timeout 5 wget -qO- http://api/checks | wc -l) -gt 3 ]; do sleep 0.2; done; echo row >>/d/rows'
    volumes: [data:/d]
  alone: {image: busybox, command: sleep 9999, init: true, network_mode: none}
volumes:
  data:
`)

	for service, want := range map[string]bool{"shop_api.1": true, "shop_alone.1": false} {
		_, err := tl.tryShoal(1, "exec", service, "nc", "-w", "5", tl.Host(1).Addr, "2377", "-e", "true")
		if (err == nil) != want {
			t.Errorf("%s got the error %v; want it to reach its node: %t", service, err, want)
		}
	}

	if tasks := tl.shoal(1, "service", "ps", "-q", "shop_api"); strings.Contains(tasks, "\n") {
		t.Errorf("got the tasks %q of shop_api, want its first one alone", tasks)
	}
	tl.waitOutput(1, "Shutdown", "service", "ps", "--format", "{{.DesiredState}}", "shop_seed")

	container := tl.shoal(1, "ps", "-qf", "name=shop_api")
	pid, err := strconv.Atoi(tl.shoal(1, "inspect", "--format", "{{.State.Pid}}", container))
	tl.check(err)
	tl.check(tl.StopDaemon(t.Context(), 1))
	tl.check(tl.Command(t.Context(), 1, "kill", strconv.Itoa(pid)).Run())
	tl.waitFor(time.Minute, "the server's exit", func(ctx context.Context) error {
		return tl.Command(ctx, 1, "test", "!", "-e", fmt.Sprint("/proc/", pid)).Run()
	})

	tl.check(tl.Kill(t.Context(), 1))
	tl.check(tl.Start(t.Context(), 1))
	tl.waitOutput(1, "row", "exec", "shop_api.1", "cat", "/d/rows")
}
