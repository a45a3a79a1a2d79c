package containerd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/cgroups/v3"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

func (fx *fixture) state(t *testing.T, id string) container.State {
	t.Helper()
	i, err := fx.engine.Inspect(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	return *i.State
}

// A fork bomb stays within its PID limit and can be killed.
func TestForkBomb(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	const limit = 24
	pids := int64(limit)

	// The first process must not fork again: a shell exits when it cannot.
	id := fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"sh", "-c",
		"bomb() { bomb | bomb & while :; do sleep 100 & done; }; while :; do bomb; done & exec sleep 1000"}},
		HostConfig: &container.HostConfig{Resources: container.Resources{PidsLimit: &pids}}})
	if err := fx.engine.Start(t.Context(), id); err != nil {
		t.Fatal(err)
	}

	if !poll(time.Minute, func() bool { return strings.Contains(fx.readLog(t, id), "can't fork") }) {
		t.Fatalf("it has not come to its limit: %.300s", fx.readLog(t, id))
	}

	cgroup := filepath.Join("/sys/fs/cgroup/pids", cgroupParent(fx.dir), id)
	if cgroups.Mode() == cgroups.Unified {
		cgroup = filepath.Join("/sys/fs/cgroup", cgroupParent(fx.dir), id)
	}

	b, err := os.ReadFile(filepath.Join(cgroup, "cgroup.procs"))
	if err != nil || strings.Count(string(b), "\n") > limit {
		t.Errorf("%d processes, %v; the limit is %d", strings.Count(string(b), "\n"), err, limit)
	}

	// Other containers still run.
	code, out := fx.runToExit(t, engine.Spec{Config: &container.Config{Cmd: []string{"sh", "-c", "echo fine"}}})
	if code != 0 || out != "fine\n" {
		t.Errorf("another container ended with %d: %s", code, out)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := fx.engine.Kill(ctx, id, ""); err != nil {
		t.Error(err)
	}

	if s := fx.state(t, id); s.Running || s.ExitCode != 137 {
		t.Errorf("state %+v", s)
	}
}

// If runc is killed during create, Start fails and nothing leaks.
func TestKilledRuntime(t *testing.T) {
	fx := sharedFixture(t)
	for name, script := range map[string]string{
		"at once": "kill -9 $$",
		// Kill runc as soon as its state directory exists.
		"half way": testRunc + ` "$@" & until ls %s/st/runc/*/* >/dev/null 2>&1; do :; done; kill -9 $! $$`,
	} {
		t.Run(name, func(t *testing.T) {
			fx.checkLeaks(t)
			if strings.Contains(script, "%s") {
				script = fmt.Sprintf(script, fx.dir)
			}

			path := filepath.Join(t.TempDir(), "runc")
			mark := filepath.Join(filepath.Dir(path), "killed")
			text := "#!/bin/sh\ncase \" $* \" in *\" create \"*) [ -e " + mark + " ] || { touch " + mark + "; " +
				script + "; };; esac\nexec " + testRunc + " \"$@\"\n"
			if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
				t.Fatal(err)
			}

			fx.engine.cfg.Runtime = path
			t.Cleanup(func() { fx.engine.cfg.Runtime = testRunc })
			id := fx.create(t, engine.Spec{
				Config:     &container.Config{Cmd: []string{"true"}},
				HostConfig: &container.HostConfig{NetworkMode: "bridge", Runtime: "runc"},
			})
			err := fx.engine.Start(t.Context(), id)
			if err == nil || !strings.Contains(err.Error(), "runc did not terminate successfully: exit status 137") {
				t.Errorf("start: %v; want who was killed", err)
			}

			if s := fx.state(t, id); s.Running || s.Error == "" || s.ExitCode != 128 {
				t.Errorf("state %+v", s)
			}

			// The failed start must not block the next one.
			if err := fx.engine.Start(t.Context(), id); err != nil {
				t.Errorf("the second start: %v", err)
			}

			ch, err := fx.engine.Wait(t.Context(), id, container.WaitConditionNotRunning)
			if err != nil {
				t.Fatal(err)
			}

			if r := <-ch; r.ExitCode != 0 {
				t.Errorf("exit code %d", r.ExitCode)
			}
		})
	}
}

// A container that writes endlessly stays within its log limits and can still be read and killed.
func TestLogFlood(t *testing.T) {
	fx := sharedFixture(t)
	for _, mode := range []string{"blocking", "non-blocking"} {
		t.Run(mode, func(t *testing.T) {
			fx.checkLeaks(t)
			h := logConfig("local", "max-size=1m", "max-file=3", "mode="+mode)
			id := fx.create(t, engine.Spec{
				Config:     &container.Config{Cmd: []string{"busybox", "yes", "and again"}},
				HostConfig: &h,
			})
			if err := fx.engine.Start(t.Context(), id); err != nil {
				t.Fatal(err)
			}

			dir := filepath.Join(fx.dir, "root", "containers", id)
			rotations, last := 0, int64(0)
			if !poll(time.Minute, func() bool {
				found, _ := filepath.Glob(dir + "/container.log*")
				var sum int64
				for _, f := range found {
					if st, err := os.Stat(f); err == nil {
						sum += st.Size()
					}
				}

				// Allow for the current file, one being compressed in both forms, one more file and a batch.
				if sum > 4<<20+256<<10 {
					t.Errorf("%q have %d bytes", found, sum)
				}

				if st, err := os.Stat(dir + "/container.log"); err == nil {
					if st.Size() < last {
						rotations++
					}

					last = st.Size()
				}

				return rotations >= 5
			}) {
				t.Errorf("the log was turned over %d times", rotations)
			}

			// The number of lines is unpredictable during rotation, but the read must finish.
			err := fx.engine.Logs(t.Context(), id, engine.LogOptions{
				Stdout: true,
				Tail:   3,
			}, func(engine.LogLine) error { return nil })
			if err != nil {
				t.Error(err)
			}

			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			if err := fx.engine.Kill(ctx, id, ""); err != nil {
				t.Error(err)
			}
		})
	}
}
