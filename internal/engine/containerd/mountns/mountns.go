// Package mountns runs code in a container's mount namespace, for the daemon and the shim.
package mountns

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Do calls f on a thread whose root and mounts are those of ns, an open /proc/PID/ns/mnt. Goroutines that f starts are
// outside the namespace.
func Do(ns *os.File, f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread is discarded

		err := unix.Unshare(unix.CLONE_FS)
		if err == nil {
			err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNS)
		}
		if err != nil {
			done <- fmt.Errorf("enter the container's mounts: %w", err)
			return
		}

		done <- f()
	}()

	return <-done
}
