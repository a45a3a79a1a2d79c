package containerd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/containerd/shims"
)

func parentPid(pid int) int {
	stat := string(must(os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))))
	return must(strconv.Atoi(strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])[1]))
}

func (fx *fixture) shimPid(t *testing.T, id string) int {
	t.Helper()
	return parentPid(fx.state(t, id).Pid)
}

func listDescriptors(pid int) (targets []string) {
	for _, path := range must(filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))) {
		target, _ := os.Readlink(path)
		targets = append(targets, target)
	}
	return targets
}

// awaitGone waits until a process has exited. Orphans may stay zombies.
func awaitGone(t *testing.T, pid int) {
	t.Helper()
	if !poll(time.Minute, func() bool { _, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); return err != nil }) {
		t.Fatalf("process %d lives", pid)
	}
}

func (fx *fixture) awaitExit(t *testing.T, id string) container.State {
	t.Helper()
	if !poll(time.Minute, func() bool { return !fx.state(t, id).Running }) {
		t.Fatalf("container %.12s still runs", id)
	}
	return fx.state(t, id)
}

// killIdleShims makes the next containers share a new shim, whatever earlier tests have left.
func (fx *fixture) killIdleShims(t *testing.T) {
	t.Helper()
	for _, pid := range fx.processes("shim-") {
		_ = unix.Kill(pid, unix.SIGKILL)
		awaitGone(t, pid)
	}
}

// A dead shim takes its containers with it, paused ones too, but never a whole service. They can start again.
func TestKilledShim(t *testing.T) {
	fx := sharedFixture(t)
	fx.killIdleShims(t)
	fx.checkLeaks(t)

	replica := engine.Spec{Config: &container.Config{Labels: map[string]string{labelServiceID: "web"}}}
	victims := []string{
		fx.startScript(t, replica, "sleep 1000"),
		fx.startAndAwaitReady(t, "true", &container.HostConfig{NetworkMode: "bridge", IpcMode: "shareable"}),
		fx.startScript(t, engine.Spec{}, "sleep 1000"),
	}
	survivor := fx.startScript(t, replica, "sleep 1000")
	if err := fx.engine.Pause(t.Context(), victims[2]); err != nil {
		t.Fatal(err)
	}

	pids := map[string]int{}
	for _, id := range victims {
		pids[id] = fx.state(t, id).Pid
	}

	if err := unix.Kill(fx.shimPid(t, victims[0]), unix.SIGKILL); err != nil {
		t.Fatal(err)
	}

	for id, pid := range pids {
		if state := fx.awaitExit(t, id); state.ExitCode != 137 {
			t.Errorf("state %+v", state)
		}

		awaitGone(t, pid)
		if err := fx.engine.Start(t.Context(), id); err != nil {
			t.Error(err)
		}
	}

	out, code := fx.exec(t, survivor, container.ExecCreateRequest{Cmd: []string{"true"}}, engine.ExecStart{}, nil)
	if code != 0 {
		t.Errorf("exec in the other replica: %d, %s", code, out)
	}
}

// Beside a container that floods its log, others in the shim keep their own output, exit code and OOM flag. The shim
// keeps no descriptor of theirs.
func TestNeighborsInAShim(t *testing.T) {
	fx := sharedFixture(t)
	fx.killIdleShims(t)
	fx.checkLeaks(t)

	bystander := fx.startAndAwaitReady(t, "true", nil)
	shim := fx.shimPid(t, bystander)
	descriptors := func() []string { return listDescriptors(shim) }

	fx.awaitExit(t, fx.startScript(t, engine.Spec{}, "true")) // the first exit connects the shim to the daemon
	before := descriptors()

	smallLog := logConfig("json-file", "max-size=1m")
	flood := fx.startScript(t, engine.Spec{HostConfig: &smallLog}, "busybox yes flood")
	if fx.shimPid(t, flood) != shim {
		t.Fatal("the containers do not share a shim")
	}

	smallMemory := &container.HostConfig{Resources: container.Resources{Memory: 16 << 20, MemorySwap: 16 << 20}}
	eater := fx.startScript(t, engine.Spec{HostConfig: smallMemory}, "dd if=/dev/zero of=/dev/null bs=100M count=1")
	if state := fx.awaitExit(t, eater); !state.OOMKilled {
		t.Errorf("out of memory: %+v", state)
	}

	talker := fx.startScript(t, engine.Spec{Config: &container.Config{OpenStdin: true}}, "echo mine; exit 3")
	if state := fx.awaitExit(t, talker); state.ExitCode != 3 || fx.readLog(t, talker) != "mine\n" {
		t.Errorf("state %+v, log %.100q", state, fx.readLog(t, talker))
	}

	fx.kill(t, flood)
	if state := fx.state(t, flood); state.OOMKilled {
		t.Errorf("killed by a user: %+v", state)
	}

	if !poll(time.Minute, func() bool { return len(descriptors()) <= len(before) }) {
		t.Errorf("the shim has descriptors %q, had %q", descriptors(), before)
	}
	if log := fx.readLog(t, bystander); log != "ready\n" {
		t.Errorf("the bystander's log: %.100q", log)
	}
}

func TestContainersWithAShimOfTheirOwn(t *testing.T) {
	fx := sharedFixture(t)
	fx.killIdleShims(t)
	fx.checkLeaks(t)

	plain := fx.shimPid(t, fx.startScript(t, engine.Spec{}, "sleep 1000"))
	terminal := fx.shimPid(t, fx.startScript(t, engine.Spec{Config: &container.Config{Tty: true}}, "sleep 1000"))
	host := fx.shimPid(t, fx.startScript(t, engine.Spec{HostConfig: &container.HostConfig{PidMode: "host"}}, "sleep 1000"))
	if terminal != plain || host == plain {
		t.Errorf("shim %d has a plain container, %d one with a terminal, %d one with the host's PIDs", plain, terminal, host)
	}
}

// taskRequest returns the request for a task of a new container, which the engine does not know to run.
func (fx *fixture) taskRequest(t *testing.T) shims.Request {
	t.Helper()
	e := fx.engine
	ctx := e.withNamespace(t.Context())
	c := must(e.ledger.Find(fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"sleep", "1000"}}})))
	must(0, e.writeEtcFiles(c))

	rootfs := must(e.rootfsMounts(ctx, c))
	return shims.Request{
		ID:      c.ID,
		Spec:    must(e.buildSpec(ctx, c, must(e.parseOptions(c.HostConfig)).spec, rootfs)),
		Rootfs:  rootfs,
		Runtime: e.cfg.runtimeOptions(testRunc),
		Output:  shimdata.Target{Log: c.LogPath(), Exit: e.exitPath(c.ID)},
	}
}

func withHostPIDs(req shims.Request) shims.Request {
	req.Spec.Linux.Namespaces = slices.DeleteFunc(req.Spec.Linux.Namespaces, func(ns specs.LinuxNamespace) bool {
		return ns.Type == specs.PIDNamespace
	})
	return req
}

func TestDeathBetweenCreateAndStart(t *testing.T) {
	fx := sharedFixture(t)
	for name, victim := range map[string]func(int) int{"process": func(pid int) int { return pid }, "shim": parentPid} {
		t.Run(name, func(t *testing.T) {
			fx.checkLeaks(t)
			ctx := fx.engine.withNamespace(t.Context())
			req := fx.taskRequest(t)
			if err := fx.engine.tasks.Create(ctx, req); err != nil {
				t.Fatal(err)
			}

			pid := int(must(fx.engine.tasks.State(ctx, req.ID, "")).Pid)
			if err := unix.Kill(victim(pid), unix.SIGKILL); err != nil {
				t.Fatal(err)
			}

			awaitGone(t, pid)
			if _, err := fx.engine.tasks.Start(ctx, req.ID, ""); err == nil {
				t.Error("a dead process started")
			}

			if err := fx.engine.Start(ctx, req.ID); err != nil {
				t.Fatal(err)
			}
			if _, err := shimdata.ReadExit(req.Output.Exit); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the next run has an exit file: %v", err)
			}
		})
	}
}

// A new daemon finds tasks in every state, and their shim exits with the last of them.
func TestAdoption(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	ctx := fx.engine.withNamespace(t.Context())
	open := func() *shims.Manager {
		cfg := fx.engine.cfg.shimConfig()
		cfg.State = filepath.Join(fx.dir, "st2")
		m := must(shims.Open(ctx, cfg))
		t.Cleanup(m.Close)
		return m
	}

	first := open()
	create := func(req shims.Request) (id string, pid int) {
		if err := first.Create(ctx, req); err != nil {
			t.Fatal(err)
		}
		return req.ID, int(must(first.State(ctx, req.ID, "")).Pid)
	}

	orphan, orphanPid := create(withHostPIDs(fx.taskRequest(t))) // in a shim of its own
	_, createdPid := create(fx.taskRequest(t))
	running, runningPid := create(fx.taskRequest(t))
	must(first.Start(ctx, running, ""))
	must(first.Start(ctx, orphan, ""))

	first.Close()
	shim := parentPid(runningPid)
	must(0, unix.Kill(parentPid(orphanPid), unix.SIGKILL))

	second := open()
	states, err := second.Adopt(ctx)
	if err != nil || len(states) != 1 || int(states[running].GetPid()) != runningPid {
		t.Fatalf("adopted %v, %v; want only process %d", states, err, runningPid)
	}

	awaitGone(t, createdPid)
	awaitGone(t, orphanPid)
	if err := second.Delete(ctx, running); err != nil {
		t.Fatal(err)
	}

	awaitGone(t, shim)
	if left := must(filepath.Glob(filepath.Join(fx.dir, "st2/s/*"))); len(left) != 1 {
		t.Errorf("%q are left; want only the log", left)
	}
}

// A start that is canceled at any point leaves a running container or no task.
func TestCanceledStart(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	id := fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"sleep", "1000"}}})

	for limit := time.Millisecond; limit < startTimeout; limit *= 2 {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		err := fx.engine.Start(ctx, id)
		cancel()
		if err == nil {
			return
		}

		if state, err := fx.engine.tasks.State(t.Context(), id, ""); !errdefs.IsNotFound(err) {
			t.Fatalf("canceled after %s: task %v, %v", limit, state, err)
		}
	}

	t.Errorf("it never started: %+v", fx.state(t, id))
}

func TestCgroupsOfAContainerAreRemoved(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)

	const command = "cd /sys/fs/cgroup; cd pids 2>/dev/null; busybox mkdir -p a/b && echo 0 >a/b/cgroup.procs"
	id := fx.startScript(t, engine.Spec{HostConfig: &container.HostConfig{Privileged: true}}, command)
	if state := fx.awaitExit(t, id); state.ExitCode != 0 {
		t.Errorf("exit code %d: %s", state.ExitCode, fx.readLog(t, id))
	}
}

// No daemon would find an empty shim, so it must not outlive the one that started it.
func TestEmptyShimExitsWithItsDaemon(t *testing.T) {
	fx := sharedFixture(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, fx.engine.cfg.ShimPath, "-namespace", "test",
		"-socket", filepath.Join(fx.dir, "empty.sock"))
	cmd.Dir = filepath.Join(fx.dir, "st/s")
	cmd.Env = []string{shimdata.LeaseVariable + "=1"} // its stdin is at EOF
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
