// Command traced asks its parent to trace it and then provokes a ptrace stop: by a signal or, with the argument "exec",
// by executing a shell. It exits with 7 if it gets past the stop.
package main

import (
	"log"
	"os"
	"os/signal"
	"runtime"
	"syscall"
)

func main() {
	runtime.LockOSThread() // tracing is per thread

	received := make(chan os.Signal, 1)
	signal.Notify(received, syscall.SIGUSR1)

	if _, _, errno := syscall.RawSyscall(syscall.SYS_PTRACE, syscall.PTRACE_TRACEME, 0, 0); errno != 0 {
		log.Fatal(errno)
	}

	if os.Args[1] == "exec" {
		log.Fatal(syscall.Exec("/bin/sh", []string{"sh", "-c", "exit 7"}, nil))
	}

	if err := syscall.Tgkill(os.Getpid(), syscall.Gettid(), syscall.SIGUSR1); err != nil {
		log.Fatal(err)
	}

	<-received
	os.Exit(7)
}
