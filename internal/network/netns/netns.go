// Package netns creates, opens, enters and removes Linux network namespaces.
//
// A namespace is a property of a thread, not of a goroutine. Sockets, child processes and files under /proc/sys/net
// belong to the namespace that the thread was in when it opened or started them. [Namespace.Do] runs such code on a
// locked thread, so that no other goroutine ever runs in the wrong namespace.
package netns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"sync/atomic"

	vnetns "github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Namespace is an open network namespace. Its methods, except Close, are safe for concurrent use.
type Namespace struct {
	handle vnetns.NsHandle
}

// Open opens the namespace at path. An empty path means the namespace of the process's main thread, which may differ
// from that of the calling thread.
func Open(path string) (*Namespace, error) {
	if path == "" {
		path = "/proc/self/ns/net"
	}

	handle, err := vnetns.GetFromPath(path)
	if err != nil {
		return nil, fmt.Errorf("open network namespace %s: %w", path, err)
	}

	return &Namespace{handle}, nil
}

// Close closes the file descriptor. The namespace lives on while a mount, process or socket refers to it.
func (ns *Namespace) Close() error { return ns.handle.Close() }

// FD returns the namespace's file descriptor, which is valid until Close.
func (ns *Namespace) FD() int { return int(ns.handle) }

// Do runs fn inside the namespace and returns its error. Goroutines that fn starts run outside the namespace.
func (ns *Namespace) Do(fn func() error) error {
	return onLockedThread(func() error {
		if err := vnetns.Set(ns.handle); err != nil {
			return fmt.Errorf("enter network namespace: %w", err)
		}
		return fn()
	})
}

// Create creates a namespace, runs setup inside it, and bind-mounts it at path, which keeps it alive until [Remove].
// The mount comes last, so a namespace that [Exists] has been set up completely.
func Create(path string, setup func() error) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o600)
	if err != nil {
		return err
	}
	_ = f.Close()

	return onLockedThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create network namespace: %w", err)
		}
		if err := setup(); err != nil {
			return err
		}
		if err := unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("bind network namespace to %s: %w", path, err)
		}

		return nil
	})
}

// Exists reports whether a namespace is mounted at path.
func Exists(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Type == unix.NSFS_MAGIC
}

// Remove unmounts the namespace at path, if any, and deletes the file. The namespace lives on while it is in use.
func Remove(path string) error {
	for Exists(path) {
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil {
			return fmt.Errorf("unbind network namespace %s: %w", path, err)
		}
	}

	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	return nil
}

// homeHandle is the namespace of every thread that is not locked. It stays open.
var homeHandle atomic.Pointer[vnetns.NsHandle]

// home returns homeHandle. The calling thread must be locked, and still be in that namespace.
func home() (vnetns.NsHandle, error) {
	if homeHandle.Load() == nil {
		handle, err := vnetns.Get()
		if err != nil {
			return handle, err
		}
		if !homeHandle.CompareAndSwap(nil, &handle) {
			_ = handle.Close()
		}
	}

	return *homeHandle.Load(), nil
}

// onLockedThread runs fn on a locked thread and then restores the thread's namespace. If that fails, the thread stays
// locked, so the runtime discards it when the goroutine exits.
func onLockedThread(fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		original, err := home()
		if err != nil {
			done <- err
			return
		}

		err = fn()
		if restoreErr := vnetns.Set(original); restoreErr == nil {
			runtime.UnlockOSThread()
		}

		done <- err
	}()

	return <-done
}
