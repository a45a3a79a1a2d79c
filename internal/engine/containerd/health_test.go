package containerd

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/liblog"
)

// awaitHealth waits until a container's health is want.
func (fx *fixture) awaitHealth(t *testing.T, id string, want container.HealthStatus) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for got := container.HealthStatus(""); got != want; {
		var err error
		if got, err = fx.engine.WaitHealth(ctx, id, got); err != nil {
			i, _ := fx.engine.Inspect(t.Context(), id)
			t.Fatalf("never %s: %v; %+v", want, err, i.State.Health)
		}
	}
}

// commandLines returns the command lines of a container's processes.
func commandLines(t *testing.T, id string) string {
	t.Helper()
	var all []string
	procs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range procs {
		if cg, _ := os.ReadFile(p + "/cgroup"); strings.Contains(string(cg), id) {
			b, _ := os.ReadFile(p + "/cmdline")
			all = append(all, strings.ReplaceAll(string(b), "\x00", " "))
		}
	}

	return strings.Join(all, "\n")
}

func TestHealthFollowsTheContainer(t *testing.T) {
	fx := sharedFixture(t)
	id := fx.startScript(t,
		engine.Spec{Config: &container.Config{User: "fish", WorkingDir: "/tmp", Env: []string{"A=b"},
			Healthcheck: &container.HealthConfig{
				Test:     []string{"CMD-SHELL", "test -e ok && echo $A $(id -un) $(pwd)"},
				Interval: 100 * time.Millisecond,
				Retries:  1,
			}}},
		"while :; do sleep 1; done")
	fx.awaitHealth(t, id, container.Unhealthy)
	sh := func(cmd string) {
		t.Helper()
		if out, code := fx.exec(t, id, container.ExecCreateRequest{
			User: "root",
			Cmd:  []string{"sh", "-c", cmd},
		}, engine.ExecStart{}, nil); code != 0 {
			t.Fatalf("%s: %s", cmd, out)
		}
	}
	sh("touch /tmp/ok")
	fx.awaitHealth(t, id, container.Healthy)
	i, err := fx.engine.Inspect(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}

	// The probe runs with the container's user, working directory and environment.
	if r := i.State.Health.Log[len(i.State.Health.Log)-1]; r.Output != "b fish /tmp\n" {
		t.Errorf("output %q", r.Output)
	}

	sh("rm /tmp/ok")
	fx.awaitHealth(t, id, container.Unhealthy)
	if n := len(fx.engine.execs.ActiveIDs(id)); n > 1 {
		t.Errorf("%d probes are kept", n)
	}
}

// A hanging probe is killed with its children, and blocks neither the engine nor the container.
func TestHealthProbeHangs(t *testing.T) {
	fx := sharedFixture(t)
	id := fx.startScript(t, engine.Spec{Config: &container.Config{Healthcheck: &container.HealthConfig{
		Test:     []string{"CMD-SHELL", "trap '' TERM HUP; sleep 4711 & (sleep 4712; sleep 4713); echo"},
		Interval: 100 * time.Millisecond, Timeout: 500 * time.Millisecond, Retries: 2}}}, "sleep 4700")
	if !poll(time.Minute, func() bool { return strings.Contains(commandLines(t, id), "4712") }) {
		t.Fatal("the probe never ran")
	}

	fx.awaitHealth(t, id, container.Unhealthy)
	fx.engine.probes.Stop(id)
	if !poll(time.Minute, func() bool { return !strings.Contains(commandLines(t, id), "471") }) {
		t.Errorf("the probes left processes:\n%s", commandLines(t, id))
	}

	if !strings.Contains(commandLines(t, id), "sleep 4700") {
		t.Error("the container was killed with its probe")
	}

	if !poll(time.Minute, func() bool { left, _ := os.ReadDir(fx.engine.cfg.probesDir()); return len(left) == 0 }) {
		t.Error("the probe's marker file was not removed")
	}

	if left, _ := os.ReadDir(filepath.Join(fx.engine.cfg.State, "e")); len(left) != 0 {
		t.Errorf("%d directories for streams are left", len(left))
	}
}

// runHealthDaemon is the daemon of TestHealthSurvivesKill. One probe hangs after the container has become healthy.
func runHealthDaemon(mode string) {
	ctx := context.Background()
	liblog.Redirect(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
	e := must(Open(ctx, testConfig(os.Getenv("SHOAL_ENGINE_TEST_DIR"))))
	go func() { must(0, e.Run(ctx)) }()
	if mode == "health-first" {
		must(e.Load(ctx, dockerArchive("busybox:test", must(busybox("survivor")))))
		id, _, err := e.Create(ctx, engine.Spec{
			Name:       "probed",
			HostConfig: &container.HostConfig{NetworkMode: "none"},
			Config: &container.Config{
				Image: "busybox:test", Cmd: script("sleep"), Healthcheck: &container.HealthConfig{
					Test:     []string{"CMD-SHELL", "test ! -e /tmp/slow && exit; rm /tmp/slow; sleep 4711"},
					Interval: 100 * time.Millisecond,
					Timeout:  time.Minute,
				}},
		})
		must(id, err)
		must(id, e.Start(ctx, id))
		for s := container.HealthStatus(""); s != container.Healthy; {
			s = must(e.WaitHealth(ctx, "probed", s))
		}

		ex := must(e.CreateExec(ctx, "probed", container.ExecCreateRequest{Cmd: []string{"touch", "/tmp/slow"}}))
		must(0, e.StartExec(ctx, ex, engine.ExecStart{Detach: true}))
	}

	i := must(e.Inspect(ctx, "probed"))
	fmt.Println("STATE", i.ID, i.State.Health.Status, i.State.Health.FailingStreak)
	last := i.State.Health.Log[len(i.State.Health.Log)-1].Start
	if poll(20*time.Second, func() bool {
		log := must(e.Inspect(ctx, "probed")).State.Health.Log
		return log[len(log)-1].Start.After(last)
	}) {
		fmt.Println("PROBED")
	}

	<-ctx.Done()
}

// After a daemon is killed during a probe, the next one kills that probe, keeps the health status and resumes
// probing.
func TestHealthSurvivesKill(t *testing.T) {
	fx := sharedFixture(t)
	dir, err := os.MkdirTemp("/tmp", "shoalt-h-")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { cleanUp(dir) })
	if err := os.Link(filepath.Join(fx.dir, "shim"), filepath.Join(dir, "shim")); err != nil {
		t.Fatal(err)
	}

	daemon := func(mode string) (kill func(), line func(prefix string) string) {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), "SHOAL_ENGINE_TEST="+mode, "SHOAL_ENGINE_TEST_DIR="+dir)
		cmd.Stderr = os.Stderr
		out, err := cmd.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}

		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}

		kill = func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }
		t.Cleanup(kill)
		s := bufio.NewScanner(out)
		return kill, func(prefix string) string {
			output := ""
			for s.Scan() {
				output = s.Text()
				if text, ok := strings.CutPrefix(s.Text(), prefix); ok {
					return strings.TrimSpace(text)
				}
			}

			t.Fatalf("%s ended without %s: %s", mode, prefix, output)
			return ""
		}
	}

	kill, line := daemon("health-first")
	id, _, _ := strings.Cut(line("STATE"), " ")
	if !poll(time.Minute, func() bool { return strings.Contains(commandLines(t, id), "sleep 4711") }) {
		t.Fatal("the slow probe never ran")
	}

	kill()
	_, line = daemon("health-second")
	if got := line("STATE"); got != id+" healthy 0" {
		t.Errorf("the second daemon found %q", got)
	}

	line("PROBED")
	if !poll(time.Minute, func() bool { return !strings.Contains(commandLines(t, id), "sleep 4711") }) {
		t.Errorf("the first daemon's probe is still running:\n%s", commandLines(t, id))
	}
}
