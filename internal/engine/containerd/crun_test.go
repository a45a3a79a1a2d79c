package containerd

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/test/need"
)

func crunFixture(t *testing.T) *fixture {
	t.Helper()
	if err := crun.Check(FindCrun(testRunc), false); err != nil {
		if errors.Is(err, exec.ErrNotFound) {
			need.Missing(t, "%v (make prereqs installs it)", err)
		}
		t.Skip(err)
	}
	return sharedFixture(t)
}

func (fx *fixture) runtimeOf(t *testing.T, id string) string {
	t.Helper()
	return must(fx.engine.Inspect(t.Context(), id)).HostConfig.Runtime
}

// A container and its execs see the same confinement under both runtimes.
func TestCrunConfinesLikeRunc(t *testing.T) {
	fx := crunFixture(t)
	fx.checkLeaks(t)
	probe := fx.buildTestProgram(t, "probe")

	const survey = `exec 2>&1; /probe/probe; env | sort; umask; ls /proc/self/fd; cat /proc/self/oom_score_adj
		grep -E '^(Cap|Seccomp|NoNew|Uid|Gid|Groups|SigBlk|SigIgn)' /proc/self/status
		sort /sys/fs/cgroup/devices/devices.list | grep -v ' 10:200 '; ls /dev; grep ' /proc/.* proc ' /proc/mounts
		stat -c '%n %a %u' /dev/shm /work; stat -c '%n %u' /sys/fs/cgroup
		cut -d' ' -f5 /proc/self/mountinfo | sort -u; hostname >/dev/stdout`

	// A user's write to /sys is refused for two reasons, and the kernel names either. So is a directory as a command.
	reasons := strings.NewReplacer("EROFS", "EACCES", "is a directory", "permission denied")
	sameRefusal := cmp.Comparer(func(a, b string) bool { return reasons.Replace(a) == reasons.Replace(b) })

	for _, user := range []string{"root", "fish", "4711"} {
		seen := map[string][]string{}
		for _, runtime := range []string{"runc", "crun"} {
			id := fx.startScript(t, engine.Spec{
				Config: &container.Config{User: user, Hostname: "box", WorkingDir: "/work"},
				HostConfig: &container.HostConfig{
					Runtime:     runtime,
					Binds:       []string{probe},
					OomScoreAdj: 123,
				},
			}, survey+"; echo finished; sleep 1000")
			if got := fx.runtimeOf(t, id); got != runtime {
				t.Fatalf("it runs with %s, want %s", got, runtime)
			}
			if !poll(startTimeout, func() bool { return strings.Contains(fx.readLog(t, id), "finished") }) {
				t.Fatal(fx.readLog(t, id))
			}

			lines := strings.Split(fx.readLog(t, id), "\n")
			for _, cmd := range [][]string{{"sh", "-c", survey}, {"missing"}, {"/missing"}, {"/etc/passwd"}, {"/etc"}} {
				out, code := fx.exec(t, id, container.ExecCreateRequest{Cmd: cmd}, engine.ExecStart{}, nil)
				lines = append(lines, strings.Split(out+strconv.Itoa(code), "\n")...)
			}

			for _, other := range []string{"fish", "4712"} {
				home := container.ExecCreateRequest{User: other, Cmd: []string{"sh", "-c", "echo $HOME"}}
				out, _ := fx.exec(t, id, home, engine.ExecStart{}, nil)
				lines = append(lines, out)
			}

			// Scripts end their children this way. It must not reach the shim.
			fx.exec(t, id, container.ExecCreateRequest{Cmd: []string{"sh", "-c", "kill -9 0"}}, engine.ExecStart{}, nil)
			if _, err := fx.engine.tasks.State(t.Context(), id, ""); err != nil {
				t.Fatal(err)
			}

			seen[runtime] = lines
		}

		if diff := cmp.Diff(seen["runc"], seen["crun"], sameRefusal); diff != "" {
			t.Errorf("as %s (-runc +crun):\n%s", user, diff)
		}
	}
}

// A bind keeps the restrictions of the mount that it comes from.
func TestBindKeepsTheHostsFlags(t *testing.T) {
	fx := crunFixture(t)
	const showFlags = "grep ' /data ' /proc/1/mountinfo | cut -d' ' -f6"

	for flags, want := range map[uintptr]string{
		unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC | unix.MS_NOATIME: "rw,nosuid,nodev,noexec,noatime\n",
		unix.MS_RDONLY:      "ro,relatime\n",
		unix.MS_NOSYMFOLLOW: "rw,relatime,nosymfollow\n",
	} {
		dir := t.TempDir()
		must(0, unix.Mount("tmpfs", dir, "tmpfs", 0, ""))
		t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
		must(0, unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_BIND|flags, ""))

		for _, runtime := range []string{"runc", "crun"} {
			_, got := fx.runToExit(t, engine.Spec{
				Config:     &container.Config{Cmd: []string{"sh", "-c", showFlags}},
				HostConfig: &container.HostConfig{Runtime: runtime, Binds: []string{dir + ":/data"}},
			})
			if got != want {
				t.Errorf("%s: %q, want %q", runtime, got, want)
			}
		}
	}
}

func TestCrunMountsTmpfsAndReadOnlyBindsLikeRunc(t *testing.T) {
	fx := crunFixture(t)
	dir := t.TempDir()
	must(0, unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NOEXEC, ""))
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	must(0, os.WriteFile(dir+"/file", nil, 0o644))
	must(0, os.Mkdir(dir+"/sub", 0o755))
	must(0, unix.Mount("tmpfs", dir+"/sub", "tmpfs", unix.MS_NODEV, ""))

	// Only stat tells the mode: an older runc sets it after mounting, so the options lack it.
	const survey = `exec 2>&1; for path in /data /data/sub /new /new/file /new/inner /root /tmp /own /run; do
		stat -c '%n %a %u' $path
		grep " $path " /proc/1/mountinfo | cut -d' ' -f6- | sed 's/,mode=[0-9]*//'
		touch $path
	done`

	seen := map[string]string{}
	for _, runtime := range []string{"runc", "crun"} {
		id := fx.startScript(t, engine.Spec{Config: &container.Config{}, HostConfig: &container.HostConfig{
			Runtime: runtime,
			Binds:   []string{dir + ":/data:ro", dir + "/file:/new/file:ro"},
			Tmpfs: map[string]string{
				"/new":       "",
				"/new/inner": "",
				"/root":      "exec,size=1m",
				"/tmp":       "",
				"/own":       "mode=750,uid=7,suid,nosuid",
			},
			Mounts: []mount.Mount{{
				Type:         mount.TypeTmpfs,
				Target:       "/run",
				TmpfsOptions: &mount.TmpfsOptions{Options: [][]string{{"exec"}}},
			}},
		}}, "sleep 1000")
		if got := fx.runtimeOf(t, id); got != runtime {
			t.Fatalf("it runs with %s, want %s", got, runtime)
		}

		request := container.ExecCreateRequest{Cmd: []string{"sh", "-c", survey}}
		seen[runtime], _ = fx.exec(t, id, request, engine.ExecStart{}, nil)
	}

	if got := strings.Count(seen["crun"], "Read-only file system"); got != 3 {
		t.Errorf("got %d read-only paths, want 3:\n%s", got, seen["crun"])
	}
	if diff := cmp.Diff(seen["runc"], seen["crun"]); diff != "" {
		t.Errorf("-runc +crun:\n%s", diff)
	}
}

func TestDomainnameAndEmptyHome(t *testing.T) {
	fx := crunFixture(t)
	for _, runtime := range []string{"runc", "crun"} {
		_, got := fx.runToExit(t, engine.Spec{
			Config: &container.Config{
				Cmd:        []string{"sh", "-c", "cat /proc/sys/kernel/domainname; echo $HOME"},
				Domainname: "shop.test",
				Env:        []string{"HOME="},
			},
			HostConfig: &container.HostConfig{Runtime: runtime},
		})
		if want := "shop.test\n/root\n"; got != want {
			t.Errorf("%s: %q, want %q", runtime, got, want)
		}
	}
}

func TestCrunDoesNotPassOnTheDaemonsOOMScore(t *testing.T) {
	fx := crunFixture(t)
	fx.checkLeaks(t)
	fx.changeDaemonOOMScore(t)

	id := fx.startScript(t, engine.Spec{HostConfig: &container.HostConfig{Runtime: "crun"}}, "sleep 1000")
	read := container.ExecCreateRequest{Cmd: []string{"cat", "/proc/1/oom_score_adj", "/proc/self/oom_score_adj"}}
	scores, _ := fx.exec(t, id, read, engine.ExecStart{}, nil)
	if runtime := fx.runtimeOf(t, id); runtime != "crun" || scores != "0\n0\n" {
		t.Errorf("with %s, the container and an exec have the scores %q; want 0", runtime, scores)
	}
}

// The shim's shortcuts fall back to the runtime silently, so nothing else would notice their loss.
func TestRuntimeIsLaunchedOnlyToCreate(t *testing.T) {
	fx := crunFixture(t)
	fx.checkLeaks(t)
	ctx := fx.engine.withNamespace(t.Context())

	for runtime, program := range map[string]string{"runc": testRunc, "crun": FindCrun(testRunc)} {
		spy := filepath.Join(t.TempDir(), runtime)
		must(0, os.WriteFile(spy, []byte("#!/bin/sh\n"+`echo "$@" >>"$0.log"; exec `+program+` "$@"`), 0o700))

		req := fx.taskRequest(t)
		req.Spec = must(crun.Adapt(req.Spec, false))
		req.Runtime = fx.engine.cfg.runtimeOptions(spy)
		must(0, fx.engine.tasks.Create(ctx, req))
		must(fx.engine.tasks.Start(ctx, req.ID, ""))
		must(0, fx.engine.tasks.Delete(ctx, req.ID))

		if calls := string(must(os.ReadFile(spy + ".log"))); strings.Count(calls, "\n") != 1 {
			t.Errorf("%s was launched with:\n%s", runtime, calls)
		}
	}
}

// With crun as the default, a record names no runtime, so that a daemon without crun can start the container.
func TestCrunAsDefault(t *testing.T) {
	fx := crunFixture(t)
	fx.checkLeaks(t)
	defer func(saved string) { fx.engine.cfg.DefaultRuntime = saved }(fx.engine.cfg.DefaultRuntime)
	fx.engine.cfg.DefaultRuntime = "crun"

	annotated := &container.HostConfig{Annotations: map[string]string{"run.oci.seccomp_bpf_data": "BgAAAAAA/38="}}
	if got := fx.runtimeOf(t, fx.startScript(t, engine.Spec{HostConfig: annotated}, "true")); got != "runc" {
		t.Errorf("a user's annotation reached %s", got)
	}

	missing := fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"missing"}}})
	err := fx.engine.Start(t.Context(), missing)
	if err == nil || !strings.Contains(err.Error(), `"missing": executable file not found`) {
		t.Errorf("start: %v; want runc's words", err)
	}

	id := fx.startScript(t, engine.Spec{}, "sleep 1000")
	stored := must(fx.engine.ledger.Find(id)).HostConfig.Runtime
	if got := fx.runtimeOf(t, id); got != "crun" || stored != "" {
		t.Errorf("it runs with %s; its record says %q", got, stored)
	}

	for _, limit := range []int64{20, -1} {
		update := container.UpdateConfig{Resources: container.Resources{PidsLimit: &limit}}
		if _, err := fx.engine.Update(t.Context(), id, update); err != nil {
			t.Errorf("limit of %d processes: %v", limit, err)
		}
	}

	pid := fx.state(t, id).Pid
	must(0, syscall.Kill(parentPid(pid), syscall.SIGKILL))
	fx.awaitExit(t, id)
	awaitGone(t, pid)

	fx.engine.cfg.DefaultRuntime = "runc"
	if err := fx.engine.Start(t.Context(), id); err != nil || fx.runtimeOf(t, id) != "runc" {
		t.Errorf("after the default has changed: %s, %v", fx.runtimeOf(t, id), err)
	}
}

func TestChooseRuntime(t *testing.T) {
	crunFixture(t)
	for name, test := range map[string]struct {
		cfg  Config
		want string
	}{
		"nothing is set":       {Config{Runtime: "runc"}, "crun"},
		"runc is the default":  {Config{Runtime: "runc", DefaultRuntime: "runc"}, "runc"},
		"the release's runc":   {Config{Runtime: "/usr/bin/shoal-runc"}, "crun"},
		"another program":      {Config{Runtime: "/opt/runc"}, ""},
		"a runtime named crun": {Config{Runtime: "runc", Runtimes: map[string][]string{"crun": {"/opt/crun"}}}, ""},
	} {
		if test.cfg.ChooseRuntime(); test.cfg.DefaultRuntime != test.want {
			t.Errorf("%s: %q, want %q", name, test.cfg.DefaultRuntime, test.want)
		}
	}
}

func TestTheReleasesCrunGoesWithItsRunc(t *testing.T) {
	state := t.TempDir()
	for range 2 { // the programs move when a package replaces an archive
		dir := t.TempDir()
		cfg := Config{State: state, Runtime: filepath.Join(dir, "shoal-runc")}
		if got := must(cfg.linkCrun()); got != "crun" {
			t.Errorf("without shoal-crun: got %s, want the host's", got)
		}

		carried := filepath.Join(dir, "shoal-crun")
		must(0, os.WriteFile(carried, nil, 0o700))
		if link := must(cfg.linkCrun()); filepath.Base(link) != "crun" || must(os.Readlink(link)) != carried {
			t.Errorf("got %s, want a link named crun to %s", link, carried)
		}
		if got := FindCrun(filepath.Join(dir, "runc")); got != "crun" {
			t.Errorf("with another runc: got %s, want the host's", got)
		}
	}
}

func TestRuncTakesAMountInAVolume(t *testing.T) {
	fx := crunFixture(t)
	fx.checkLeaks(t)

	nested := &container.HostConfig{Runtime: "crun", Binds: []string{t.TempDir() + ":/a", t.TempDir() + ":/a/b"}}
	if got := fx.runtimeOf(t, fx.startScript(t, engine.Spec{HostConfig: nested}, "sleep 1000")); got != "runc" {
		t.Errorf("it runs with %s, want runc", got)
	}
}

func TestExecGetsNothingOfTheShim(t *testing.T) {
	fx := crunFixture(t)
	want := "0\n" + string(must(exec.CommandContext(t.Context(), "cat", "/proc/self/timerslack_ns").Output()))

	for _, runtime := range []string{"runc", "crun"} {
		id := fx.startScript(t, engine.Spec{HostConfig: &container.HostConfig{Runtime: runtime}}, "sleep 1000")
		show := []string{"sh", "-c", "stat -L -c %u /dev/stdin; cat /dev/stdin /proc/self/timerslack_ns"}
		got, _ := fx.exec(t, id, container.ExecCreateRequest{User: "fish", Cmd: show}, engine.ExecStart{}, nil)
		if got != want {
			t.Errorf("%s: the owner of /dev/null and the timer slack are %q, want %q", runtime, got, want)
		}
	}
}
