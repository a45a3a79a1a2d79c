package main

import (
	"runtime"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/children"
)

var errFinished = errdefs.ErrNotFound.WithMessage("process already finished")

// The kernel hands a container's processes to the shim's main thread, so [children.Reap] must run there. Only an init
// function can pin main to that thread.
func init() { runtime.LockOSThread() }

// reaper waits for all of the shim's children, and passes on the exits of those that someone has adopted. It is safe
// for concurrent use.
type reaper struct {
	mu      sync.Mutex // held while children are reaped, so that no PID in alive can be reused
	alive   map[int]*child
	watches map[*exitWatch]struct{}
}

func newReaper() *reaper {
	return &reaper{alive: map[int]*child{}, watches: map[*exitWatch]struct{}{}}
}

// exit is how a process has ended.
type exit struct {
	code int
	at   time.Time
}

// reap collects every child that has exited. Call it from the main goroutine.
func (r *reaper) reap() {
	r.mu.Lock()
	defer r.mu.Unlock()

	children.Reap(func(pid, code int) {
		e := exit{code: code, at: time.Now()}
		if c := r.alive[pid]; c != nil {
			delete(r.alive, pid)
			c.finish(e)
			return
		}

		for w := range r.watches {
			w.unclaimed[pid] = e
		}
	})
}

// exitWatch remembers exits for someone who is starting a process, which may end before its PID is known.
type exitWatch struct {
	reaper    *reaper
	unclaimed map[int]exit // by PID; guarded by reaper.mu
}

// watch begins to remember exits. The caller must close the result.
func (r *reaper) watch() *exitWatch {
	r.mu.Lock()
	defer r.mu.Unlock()

	w := &exitWatch{reaper: r, unclaimed: map[int]exit{}}
	r.watches[w] = struct{}{}
	return w
}

func (w *exitWatch) close() {
	w.reaper.mu.Lock()
	defer w.reaper.mu.Unlock()
	delete(w.reaper.watches, w)
}

// adopt returns a child that was started after the watch began.
func (w *exitWatch) adopt(pid int) *child {
	w.reaper.mu.Lock()
	defer w.reaper.mu.Unlock()

	c := &child{reaper: w.reaper, pid: pid, reaped: make(chan struct{})}
	if e, ok := w.unclaimed[pid]; ok {
		c.finish(e)
	} else {
		w.reaper.alive[pid] = c
	}

	return c
}

// child is a process whose parent is the shim.
type child struct {
	reaper *reaper
	pid    int
	reaped chan struct{}
	exit   exit // set when reaped is closed
}

func (c *child) finish(e exit) {
	c.exit = e
	close(c.reaped)
}

// signal never reaches another process with the same PID. It returns errFinished once the child has been reaped.
func (c *child) signal(sig unix.Signal) error {
	c.reaper.mu.Lock()
	defer c.reaper.mu.Unlock()

	if isClosed(c.reaped) {
		return errFinished
	}
	return unix.Kill(c.pid, sig)
}

// kill ends the child, if it is still there.
func (c *child) kill() { _ = c.signal(unix.SIGKILL) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
