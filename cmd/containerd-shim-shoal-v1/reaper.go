package main

import (
	"runtime"
	"time"
	_ "unsafe" // for go:linkname

	"github.com/containerd/containerd/v2/pkg/sys/reaper"
	"github.com/containerd/go-runc"

	"shoal.dev/shoal/internal/engine/containerd/children"
)

// notifyTimeout bounds how long a slow subscriber delays the next exit. Delivery to it continues in the background.
const notifyTimeout = time.Second

// The kernel hands a container's processes to the shim's main thread, so [children.Reap] must run there. Only an init
// function can pin main to that thread.
func init() { runtime.LockOSThread() }

// reapChildren tells the task service about every child that has exited. It replaces containerd's reaper.Reap, which
// takes a ptrace stop for an exit.
func reapChildren() {
	children.Reap(func(pid, exitCode int) {
		exit := runc.Exit{Timestamp: time.Now(), Pid: pid, Status: exitCode}
		select {
		case <-notifyExit(reaper.Default, exit):
		case <-time.After(notifyTimeout):
		}
	})
}

// notifyExit sends an exit to the monitor's subscribers and closes the channel when all have it. The task service
// listens to reaper.Default alone, and containerd exports no way to feed it but reaper.Reap. Check the signature when
// updating containerd.
//
//go:linkname notifyExit github.com/containerd/containerd/v2/pkg/sys/reaper.(*Monitor).notify
func notifyExit(m *reaper.Monitor, e runc.Exit) chan struct{}
