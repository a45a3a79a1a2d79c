package volume_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestImageVolumesStay follows the data in an image's VOLUME from a task that has it in an anonymous volume, as in
// the mode swarm, through a change of the mode, a crash, a release, a drain and the stack's removal.
func TestImageVolumesStay(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)

	// Each task adds its version to the data, and each build gives the image other modules.
	f := tl.NewFolder()
	deploy := func(version int, flags ...string) {
		t.Helper()
		f.Write("Dockerfile", fmt.Sprintf("FROM busybox\nRUN mkdir /node_modules; echo %d >/node_modules/v\n"+
			"VOLUME /data\n", version))
		f.Deploy(`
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
		tl.WaitOutput(1, strings.ReplaceAll(rows, " ", "\n"), "exec", "shop_db.1", "cat", "/own/rows")
	}

	deploy(1, "--mode", "swarm")
	want("1")
	deploy(1, "--mode", "compose")
	want("1 1")
	_, _ = tl.TryCLI(1, "exec", "shop_db.1", "killall", "-9", "sleep") // the exec may die with its container
	want("1 1 1")
	deploy(2)
	want("1 1 1 2")

	node := tl.CLI(1, "service", "ps", "-f", "desired-state=running", "--format", "{{.Node}}", "shop_db")
	tl.CLI(1, "node", "update", "--availability", "drain", node)
	want("1 1 1 2 2")

	tl.CLI(1, "stack", "rm", "--wait", "shop")
	deploy(3)
	want("1 1 1 2 2 3")
}

// TestProgramsStartAsUnderCompose has a seed without `restart`, and a server that is unhealthy until its own name
// answers and another service has set it up. That server exits with 0 when its machine shuts down.
func TestProgramsStartAsUnderCompose(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	tl.NewFolder().Deploy(`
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
		_, err := tl.TryCLI(1, "exec", service, "nc", "-w", "5", tl.Host(1).Addr, "2377", "-e", "true")
		if (err == nil) != want {
			t.Errorf("%s got the error %v; want it to reach its node: %t", service, err, want)
		}
	}

	if tasks := tl.CLI(1, "service", "ps", "-q", "shop_api"); strings.Contains(tasks, "\n") {
		t.Errorf("got the tasks %q of shop_api, want its first one alone", tasks)
	}
	tl.WaitOutput(1, "Shutdown", "service", "ps", "--format", "{{.DesiredState}}", "shop_seed")

	container := tl.CLI(1, "ps", "-qf", "name=shop_api")
	pid, err := strconv.Atoi(tl.CLI(1, "inspect", "--format", "{{.State.Pid}}", container))
	tl.Check(err)
	tl.Check(tl.StopDaemon(t.Context(), 1))
	tl.Check(tl.Command(t.Context(), 1, "kill", strconv.Itoa(pid)).Run())
	tl.WaitFor(time.Minute, "the server's exit", func(ctx context.Context) error {
		return tl.Command(ctx, 1, "test", "!", "-e", fmt.Sprint("/proc/", pid)).Run()
	})

	tl.Check(tl.Kill(t.Context(), 1))
	tl.Check(tl.Start(t.Context(), 1))
	tl.WaitOutput(1, "row", "exec", "shop_api.1", "cat", "/d/rows")
}
