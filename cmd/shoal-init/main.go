// Command shoal-init is PID 1 in containers started with --init. Like Docker's init, it is mounted at
// /sbin/docker-init and invoked as docker-init -- COMMAND [ARG...].
//
// It runs the command in its own process group, in the foreground if there is a terminal. It forwards signals, reaps
// orphans, and exits with the command's exit code, or 128 plus the signal number. It opens no files. It is a
// separate, minimal binary because it stays in memory in every container that uses it.
//
// It does not forward SIGURG, which the Go runtime sends to itself, or signals 32 to 34, which C libraries reserve
// and Go does not deliver.
//
// With --env it does none of this: it sets a container's secret variables and becomes the command. With --idle
// it only sleeps.
package main

import (
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"unsafe"

	"shoal.dev/shoal/internal/engine/containerd/children"
)

// foregroundFlag marks the re-executed child that takes over the terminal; see execInForeground.
const foregroundFlag = "--foreground"

func main() {
	argv := os.Args[1:]
	if len(argv) > 0 && argv[0] == variablesFlag {
		execWithVariables(argv[1:])
	}
	if len(argv) == 2 && argv[0] == idleFlag {
		idle(argv[1])
	}
	if len(argv) > 2 && argv[0] == foregroundFlag {
		execInForeground(argv[1], argv[2:])
	}

	runtime.LockOSThread() // children.Reap must run on the thread that starts the command

	// Subscribe first, so that no signal gets the Go runtime's default handling and the command's exit is not missed.
	signals := make(chan os.Signal, 128)
	sigchld := make(chan os.Signal, 1)
	signal.Notify(signals, forwardedSignals()...)
	signal.Notify(sigchld, syscall.SIGCHLD)
	runtime.GOMAXPROCS(1) // threads count against the container's PID limit

	if len(argv) > 0 && argv[0] == "--" {
		argv = argv[1:]
	}

	if len(argv) == 0 {
		die(1, "usage: docker-init -- COMMAND [ARG...]")
	}

	path, err := lookPath(argv[0])
	if err != 0 {
		exitExecFailed(argv[0], err)
	}

	pid := startCommand(path, argv)
	for {
		select {
		case s := <-signals:
			_ = syscall.Kill(pid, s.(syscall.Signal)) // if the command has exited, SIGCHLD follows
		case <-sigchld:
			children.Reap(func(child, exitCode int) {
				if child == pid {
					os.Exit(exitCode)
				}
			})
		}
	}
}

// forwardedSignals returns the signals to pass on to the command. It excludes uncatchable signals, signals about this
// process itself, and the terminal's signals to background processes.
func forwardedSignals() []os.Signal {
	excluded := func(s syscall.Signal) bool {
		switch s {
		case syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGCHLD, syscall.SIGURG,
			syscall.SIGFPE, syscall.SIGILL, syscall.SIGSEGV,
			syscall.SIGBUS, syscall.SIGABRT, syscall.SIGTRAP, syscall.SIGSYS, syscall.SIGTTIN, syscall.SIGTTOU:
			return true
		}

		return false
	}

	const maxSignal = 64
	var list []os.Signal
	for s := syscall.Signal(1); s <= maxSignal; s++ {
		if !excluded(s) {
			list = append(list, s)
		}
	}

	return list
}

// startCommand starts the command and returns its PID.
func startCommand(path string, argv []string) int {
	attr := &syscall.ProcAttr{
		Env:   syscall.Environ(),
		Files: []uintptr{0, 1, 2},
		Sys:   &syscall.SysProcAttr{Setpgid: true},
	}
	name := path
	var group int32
	_, _, errno := syscall.RawSyscall(syscall.SYS_IOCTL, 0, syscall.TIOCGPGRP, uintptr(unsafe.Pointer(&group)))
	if errno == 0 { // stdin is a terminal
		name, argv = "/proc/self/exe", append([]string{os.Args[0], foregroundFlag, path}, argv...)
	}

	pid, err := syscall.ForkExec(name, argv, attr)
	if err != nil {
		exitExecFailed(path, err.(syscall.Errno))
	}

	return pid
}

// execInForeground makes this process group the terminal's foreground group and execs the command. Go cannot run this
// between fork and exec, and doing it from the parent would race with a command that reads immediately.
func execInForeground(path string, argv []string) {
	signal.Ignore(syscall.SIGTTOU) // or the ioctl would stop this background process
	group := int32(syscall.Getpid())
	_, _, _ = syscall.RawSyscall(syscall.SYS_IOCTL, 0, syscall.TIOCSPGRP, uintptr(unsafe.Pointer(&group)))
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTTOU) // exec resets a handler, but would keep SIG_IGN
	exitExecFailed(path, syscall.Exec(path, argv, syscall.Environ()).(syscall.Errno))
}

// lookPath searches for a command as execvp(3) does.
func lookPath(name string) (string, syscall.Errno) {
	if strings.Contains(name, "/") {
		return name, 0
	}

	path, ok := syscall.Getenv("PATH")
	if !ok {
		path = "/bin:/usr/bin"
	}

	err := syscall.ENOENT
	for dir := range strings.SplitSeq(path, ":") {
		if dir == "" {
			dir = "."
		}

		file := dir + "/" + name
		var st syscall.Stat_t
		if syscall.Stat(file, &st) != nil {
			continue
		}

		const executable = 1
		if st.Mode&syscall.S_IFMT == syscall.S_IFREG && syscall.Access(file, executable) == nil {
			return file, 0
		}

		err = syscall.EACCES
	}

	return "", err
}

// exitExecFailed exits with the code that a shell uses for a command it cannot run.
func exitExecFailed(name string, err syscall.Errno) {
	code := 126
	if err == syscall.ENOENT {
		code = 127
	}
	die(code, "exec "+name+" failed: "+err.Error())
}

func die(code int, text string) {
	_, _ = os.Stderr.WriteString("[FATAL docker-init] " + text + "\n")
	os.Exit(code)
}
