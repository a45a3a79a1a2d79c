// Package timerslack lets the kernel wake a process's threads a little late.
//
// While any goroutine runs, a thread of Go's runtime naps for 20 µs at a time to see whether one is stuck. In a program
// that works in short bursts, those naps take a tenth of the CPU time. Slack makes them longer, and timers as much
// later. It delays no wake-up for input.
package timerslack

import (
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const raised = 500 * time.Microsecond

// inherited is the slack with which the process was started, in nanoseconds.
var inherited = readSlack()

func readSlack() uintptr {
	ns, _, _ := unix.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_TIMERSLACK, 0, 0)
	return ns
}

func setSlack(ns uintptr) { _, _, _ = unix.RawSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, ns, 0) }

// Raise gives slack to all threads. Child processes inherit it, unless they are started by [Without]. In a program
// with cgo, it does nothing.
func Raise() {
	_, _, _ = syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, max(uintptr(raised), inherited), 0)
}

// Without calls start, and undoes [Raise] for the processes that it starts. It is for those that run a user's programs
// or carry their traffic.
func Without(start func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	defer setSlack(readSlack())
	setSlack(inherited)
	return start()
}
