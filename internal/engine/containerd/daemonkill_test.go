package containerd

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/liblog"
)

// containerReport is the second daemon's view of a container.
type containerReport struct {
	Name    string
	Status  string
	Code    int
	At      time.Time
	Error   string
	OOM     bool
	Lines   []string
	Waited  bool // still running when the daemon started
	IP      string
	Removed string // error from Remove, if any
}

// openGate lets the container of that name go on to its end.
func openGate(dir, name string) error {
	return os.WriteFile(filepath.Join(dir, "gates", name), nil, 0o644)
}

// runKillDaemon is the daemon of TestSurvivesKill. It runs in a child process, so that it can be killed.
func runKillDaemon(mode string) {
	ctx, cancel := context.WithCancel(context.Background())
	liblog.Redirect(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
	dir := os.Getenv("SHOAL_ENGINE_TEST_DIR")
	e := must(Open(ctx, testConfig(dir)))
	done := make(chan error, 1)
	go func() { done <- e.Run(ctx) }()
	if mode == "first" {
		must(e.Load(ctx, dockerArchive("busybox:test", must(busybox("survivor")))))
		run := func(name, net, commands string, files ...engine.File) {
			const await = `await() { until [ -e /gates/$1 ]; do sleep 0.02; done; }; `
			id, _, err := e.Create(ctx, engine.Spec{
				Name:   name,
				Config: &container.Config{Image: "busybox:test", Cmd: []string{"sh", "-c", await + commands}},
				HostConfig: &container.HostConfig{
					NetworkMode: container.NetworkMode(net),
					Binds:       []string{filepath.Join(dir, "gates") + ":/gates"},
				},
				Files: files,
			})
			must(id, err)
			must(id, e.Start(ctx, id))
		}

		run("meanwhile", "none", "echo one; await meanwhile; echo two >&2; exit 7")
		run("later", "bridge", "echo a; await later; echo b; exit 8")
		run("gone", "none", "await never")
		run("secret", "none", "await secret; cat /run/secrets/pass",
			engine.File{Target: "/run/secrets/pass", Mode: 0o400, Data: []byte("hunter2\n")})

		// Two streams have no order between them, so the first line must be in the log before the second is written.
		for logged := false; !logged; {
			must(0, e.Logs(ctx, "meanwhile", engine.LogOptions{Stdout: true, Tail: -1}, func(engine.LogLine) error {
				logged = true
				return nil
			}))
		}

		cut, _, err := e.Create(ctx, engine.Spec{
			Name:       "cut",
			Config:     &container.Config{Image: "busybox:test", Cmd: []string{"true"}},
			HostConfig: &container.HostConfig{NetworkMode: "none"},
		})
		must(0, errors.Join(err, os.Remove(e.cfg.containerDir(cut)))) // as by a power cut
		i := must(e.Inspect(ctx, "gone"))
		fmt.Println("READY", i.State.Pid)
		<-ctx.Done()
	}

	must(0, errors.Join(e.Start(ctx, "cut"), e.Remove(ctx, "cut", true)))

	var all []containerReport
	for _, name := range []string{"meanwhile", "later", "gone", "secret"} {
		i := must(e.Inspect(ctx, name))
		r := containerReport{Name: name, Waited: i.State.Running}
		if n := i.NetworkSettings.Networks["bridge"]; n != nil {
			r.IP = n.IPAddress.String()
		}

		must(0, openGate(dir, name))
		must(0, (<-must(e.Wait(ctx, name, container.WaitConditionNotRunning))).Err)
		i = must(e.Inspect(ctx, name))
		r.Status, r.Code, r.Error, r.OOM = string(i.State.Status), i.State.ExitCode, i.State.Error, i.State.OOMKilled
		r.At = must(time.Parse(time.RFC3339Nano, i.State.FinishedAt))
		must(0, e.Logs(ctx, name, engine.LogOptions{Stdout: true, Stderr: true, Tail: -1},
			func(line engine.LogLine) error {
				r.Lines = append(r.Lines, line.Stream+" "+strings.TrimSpace(string(line.Line)))
				return nil
			}))
		if err := e.Remove(ctx, name, false); err != nil {
			r.Removed = err.Error()
		}

		all = append(all, r)
	}

	cancel()
	must(0, <-done)
	fmt.Println("REPORT " + string(must(json.Marshal(all))))
}

func TestSurvivesKill(t *testing.T) {
	fx := sharedFixture(t)
	dir, err := os.MkdirTemp("/tmp", "shoalt-k-")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { cleanUp(dir) })
	if err := os.Link(filepath.Join(fx.dir, "shim"), filepath.Join(dir, "shim")); err != nil {
		t.Fatal(err)
	}

	daemon := func(mode string) (*exec.Cmd, *bufio.Scanner) {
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

		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
		return cmd, bufio.NewScanner(out)
	}

	line := func(s *bufio.Scanner, prefix string) string {
		t.Helper()
		for s.Scan() {
			if rest, ok := strings.CutPrefix(s.Text(), prefix+" "); ok {
				return rest
			}
		}

		t.Fatalf("the daemon ended without %s", prefix)
		return ""
	}

	first, out := daemon("first")
	var pid int
	if _, err := fmt.Sscan(line(out, "READY"), &pid); err != nil {
		t.Fatal(err)
	}

	_ = first.Process.Kill()
	_ = first.Wait()
	killed := time.Now()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil { // simulates a crash of the container
		t.Fatal(err)
	}

	if err := openGate(dir, "meanwhile"); err != nil {
		t.Fatal(err)
	}

	// Two containers exit while no daemon runs. Wait for their exit files.
	exits := filepath.Join(dir, "root", "containers", "*", "exit.json")
	if !poll(time.Minute, func() bool { found, _ := filepath.Glob(exits); return len(found) == 2 }) {
		t.Fatal("no exit record appeared")
	}

	restarted := time.Now()
	_, out = daemon("second")
	var got []containerReport
	if err := json.Unmarshal([]byte(line(out, "REPORT")), &got); err != nil {
		t.Fatal(err)
	}

	for i := range got {
		if got[i].At.Before(killed) || got[i].At.After(time.Now()) {
			t.Errorf("%s ended at %s", got[i].Name, got[i].At)
		}

		if got[i].At.After(restarted) != got[i].Waited {
			t.Errorf("%s has exit time %s; want the time of the exit, not of its discovery", got[i].Name, got[i].At)
		}

		got[i].At = time.Time{}
	}

	want := []containerReport{
		{
			Name:   "meanwhile",
			Status: "exited",
			Code:   7,
			Lines:  []string{"stdout one", "stderr two"},
		},
		{
			Name:   "later",
			Status: "exited",
			Code:   8,
			Waited: true,
			IP:     "172.18.0.2",
			Lines:  []string{"stdout a", "stdout b"},
		},
		{Name: "gone", Status: "exited", Code: 137},
		{
			Name:   "secret",
			Status: "exited",
			Lines:  []string{"stdout hunter2"},
			Waited: true,
		},
	}

	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("second daemon (-want +got):\n%s", d)
	}
}
