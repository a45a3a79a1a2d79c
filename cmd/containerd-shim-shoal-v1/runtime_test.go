package main

import (
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// fakeRuntime returns a runtime whose program is a shell script, with the log's path in $4. Until the test ends, the
// test's process reaps like a shim.
func fakeRuntime(t *testing.T, name, script string) *ociRuntime {
	t.Helper()
	program := filepath.Join(t.TempDir(), name)
	check(t, os.WriteFile(program, []byte("#!/bin/sh\n"+script), 0o700))
	check(t, unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0))

	reaper := newReaper()
	sigchld, stopped := make(chan os.Signal, 1), make(chan struct{})
	signal.Notify(sigchld, unix.SIGCHLD)
	go func() {
		defer close(stopped)
		for range sigchld {
			reaper.reap()
		}
	}()

	t.Cleanup(func() {
		signal.Stop(sigchld)
		close(sigchld)
		<-stopped
	})
	return &ociRuntime{launcher: &launcher{reaper: reaper}, program: program, root: "none", id: "id", bundle: t.TempDir()}
}

// spawnScript leaves command behind, as `create` and `exec` do. It goes on with the PID in $pid.
func spawnScript(command string) string {
	return `exec 3>&1; while [ "$1" != --pid-file ]; do shift; done
		pid=$(exec 4>&1 >&3; ` + command + ` 4>&- & echo $! >&4)
		printf $pid >"$2"` + "\n"
}

func openTestStreams(t *testing.T) *streams {
	t.Helper()
	s, err := openStreams(false, false, false)
	check(t, err)
	t.Cleanup(s.close)
	return s
}

func TestExitBeforeThePIDIsKnown(t *testing.T) {
	// The process ends once its parent has, and the runtime once the shim has reaped the process.
	script := spawnScript(`sh -c 'until [ -s "$0" ]; do :; done; echo bye; exit 7' "$2"`) + `while kill -0 $pid; do :; done`
	runtime := fakeRuntime(t, "runc", script)

	s := openTestStreams(t)
	process, err := runtime.exec(t.Context(), &specs.Process{}, s)
	check(t, err)

	output, _ := io.ReadAll(s.outputs["stdout"])
	if !isClosed(process.reaped) || process.exit.code != 7 || string(output) != "bye\n" {
		t.Errorf("exit %+v, output %q", process.exit, output)
	}
	if err := process.signal(unix.SIGKILL); !errors.Is(err, errFinished) {
		t.Errorf("a signal after the exit: %v", err)
	}
	if left, _ := os.ReadDir(runtime.bundle); len(left) > 0 {
		t.Errorf("left in the bundle: %v", left)
	}
}

func TestErrorsOfTheRuntime(t *testing.T) {
	runtime := fakeRuntime(t, "runc", `[ $7 = pause ] && cat >"$4" <<-END
		{"level": "error", "msg": "an earlier one"}
		{"level": "error", "msg": "it is frozen\n"}
		{"level": "warning", "msg": "by the way"}
	END
	exit 3`)

	for _, test := range [][2]string{ // in this order: the second must not get the first's message
		{"pause", "OCI runtime pause failed: it is frozen"},
		{"resume", "OCI runtime resume failed: " + runtime.program + " did not terminate successfully: exit status 3"},
	} {
		if err := verbError(test[0], runtime.call(t.Context(), test[0])); err.Error() != test[1] {
			t.Errorf("got %q, want %q", err, test[1])
		}
	}
}

func TestCanceledRuntimeIsKilled(t *testing.T) {
	runtime := fakeRuntime(t, "runc", "exec sleep 600")
	ctx, cancel := context.WithCancel(t.Context())

	err := runtime.run(ctx, command{started: func(int) { cancel() }})
	if !errors.Is(err, context.Canceled) || len(runtime.launcher.reaper.alive) > 0 {
		t.Errorf("error %v; still alive: %v", err, runtime.launcher.reaper.alive)
	}
}

func TestEnvironmentOfTheRuntime(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "@systemd")
	t.Setenv("GOMAXPROCS", "4")

	got := slices.DeleteFunc(runtimeEnv(), func(v string) bool {
		return !strings.HasPrefix(v, "NOTIFY_SOCKET=") && !strings.HasPrefix(v, "GOMAXPROCS=")
	})
	if !slices.Equal(got, []string{"GOMAXPROCS=1"}) {
		t.Errorf("got %q", got)
	}
}
