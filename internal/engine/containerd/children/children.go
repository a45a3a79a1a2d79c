// Package children reaps child processes for the two programs that are parents of a container's processes: the shim and
// shoal-init. It imports only syscall, because every container pays for its memory.
package children

import "syscall"

// signalExitBase plus the signal's number is the exit code of a killed process, as in a shell.
const signalExitBase = 128

// Reap calls exited for every child that has exited. It does not wait for the others.
//
// A child that calls ptrace(PTRACE_TRACEME) makes its parent its tracer, and stops at its next signal or exec. Reap
// lets it continue untraced. The kernel allows that only to the parent thread, so the caller must be locked to it.
func Reap(exited func(pid, exitCode int)) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)

		switch {
		case err == syscall.EINTR:
		case pid <= 0:
			return
		case status.Stopped():
			detach(pid, status.StopSignal())
		case status.Signaled():
			exited(pid, signalExitBase+int(status.Signal()))
		default:
			exited(pid, status.ExitStatus())
		}
	}
}

// detach ends the tracing of a stopped thread and delivers the signal that stopped it.
func detach(tid int, signal syscall.Signal) {
	if signal == syscall.SIGTRAP {
		signal = 0 // raised by exec for the tracer's sake; it would kill the process
	}

	// This fails if the thread was killed meanwhile, which the next wait reports.
	_, _, _ = syscall.RawSyscall6(syscall.SYS_PTRACE, syscall.PTRACE_DETACH, uintptr(tid), 0, uintptr(signal), 0, 0)
}
