package main

import (
	"context"
	"io"
	"sync"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"
)

var errNotCreated = errdefs.ErrFailedPrecondition.WithMessage("process not created")

// process is a container's main process or an exec.
type process struct {
	done chan struct{} // closed when it has ended, or will never run

	mu      sync.Mutex // held while the runtime starts an exec
	child   *child     // nil until then; constant afterwards, like the next two
	streams *streams
	input   io.Closer // closing it ends the process's input; may be nil
}

// running returns the child and its streams, or nil if there is none yet. It waits for a start in progress.
func (p *process) running() (*child, *streams) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.child, p.streams
}

// finish marks a process whose child has been reaped as ended.
func (p *process) finish() {
	if t := p.streams.terminal; t != nil {
		t.endOutput()
	}
	close(p.done)
}

// status returns the PID, and the exit once the process has ended. Both are zero if it was not started.
func (p *process) status() (pid int, _ exit, ended bool) {
	child, _ := p.running()
	ended = isClosed(p.done)

	switch {
	case child == nil:
		return 0, exit{}, ended
	case !ended:
		return child.pid, exit{}, false
	}

	return child.pid, child.exit, true
}

func (p *process) wait(ctx context.Context) error {
	select {
	case <-p.done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (p *process) signal(sig unix.Signal) error {
	child, _ := p.running()
	if child == nil {
		return errNotCreated
	}
	return child.signal(sig)
}

// resize does nothing to a process without a terminal.
func (p *process) resize(height, width uint16) error {
	if _, s := p.running(); s != nil && s.terminal != nil {
		return s.terminal.resize(height, width)
	}
	return nil
}

func (p *process) closeInput() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.input != nil {
		p.input.Close()
	}
}
