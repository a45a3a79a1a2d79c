package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/lib/timerslack"
)

// launcher runs OCI runtimes. Package os/exec cannot, because the reaper takes every exit. It is safe for concurrent
// use.
type launcher struct {
	reaper   *reaper
	programs keptPrograms
	crun     sealedProgram
	null     readOnlyNull
}

// command is one run of an OCI runtime.
type command struct {
	args                  []string
	stdin, stdout, stderr *os.File // nil for /dev/null
	extra                 *os.File // descriptor 3, if set
	started               func(pid int)
}

// run runs program and returns its exit code. It kills it when ctx is done.
func (l *launcher) run(ctx context.Context, program string, cmd command) (int, error) {
	// The runtime is killed when the thread that started it exits. Entering a container's mounts discards a thread, so
	// keep this one.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	var process *child
	err := timerslack.Without(func() (err error) {
		process, err = l.start(program, cmd)
		return err
	})
	if err != nil { // by these words, the daemon tells a missing runtime from a container's missing command
		return 0, fmt.Errorf("unable to retrieve OCI runtime error: %w", err)
	}

	if cmd.started != nil {
		cmd.started(process.pid)
	}

	stop := context.AfterFunc(ctx, process.kill)
	<-process.reaped
	if !stop() && process.exit.code != 0 {
		return 0, context.Cause(ctx)
	}

	return process.exit.code, nil
}

func (l *launcher) start(program string, cmd command) (*child, error) {
	path, err := l.programs.find(program)
	if err != nil {
		return nil, err
	}

	nullPath := os.DevNull

	// A container must not be able to overwrite crun through /proc/PID/exe (CVE-2019-5736). So crun executes itself
	// again from a read-only file, and loads its libraries twice, unless it finds that it is sealed already.
	if filepath.Base(program) == crun.Name {
		if sealed, err := l.crun.open(path); err == nil {
			defer sealed.Close()
			path = sealed.Name()
		}

		nullPath, err = l.null.path()
		if err != nil {
			return nil, err
		}
	}

	null, err := os.OpenFile(nullPath, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer null.Close()

	fds := []uintptr{cmp.Or(cmd.stdin, null).Fd(), cmp.Or(cmd.stdout, null).Fd(), cmp.Or(cmd.stderr, null).Fd()}
	if cmd.extra != nil {
		fds = append(fds, cmd.extra.Fd())
	}

	exits := l.reaper.watch()
	defer exits.close()

	pid, err := syscall.ForkExec(path, append([]string{program}, cmd.args...), &syscall.ProcAttr{
		Env:   runtimeEnv(),
		Files: fds,
		// crun leaves an exec in crun's process group. If that were the shim's, "kill 0" there would end the shim.
		Sys: &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL},
	})
	if err != nil {
		return nil, &os.PathError{Op: "fork/exec", Path: program, Err: err}
	}

	return exits.adopt(pid), nil
}

func runtimeEnv() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == "GOMAXPROCS" || name == "NOTIFY_SOCKET" // with the latter, a runtime waits for its container
	})
	return append(env, "GOMAXPROCS=1") // runc mostly waits for the kernel
}
