package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// execStartTimeout bounds the start of an exec, which its caller cannot cancel.
const execStartTimeout = 2 * time.Minute

// execProcess is a further process in a container. Its streams are copied from and to FIFOs of the daemon.
type execProcess struct {
	process
	spec        specs.Process
	stdinPath   string
	outPaths    map[string]string // by stream
	mergeOutput bool              // both streams go to one FIFO
}

func newExecProcess(r *taskapi.ExecProcessRequest) (*execProcess, error) {
	e := &execProcess{
		process:   process{done: make(chan struct{})},
		stdinPath: r.Stdin,
		outPaths:  map[string]string{"stdout": r.Stdout, "stderr": r.Stderr},
	}
	if err := json.Unmarshal(r.Spec.GetValue(), &e.spec); err != nil {
		return nil, fmt.Errorf("%w: the spec of exec %s: %w", errdefs.ErrInvalidArgument, r.ExecID, err)
	}

	if r.Stderr == r.Stdout {
		e.mergeOutput = true
		delete(e.outPaths, "stderr")
	}

	e.spec.Terminal = r.Terminal
	return e, nil
}

// start starts the exec in c. It completes even if the daemon dies meanwhile: the next one needs the PID to kill it.
func (e *execProcess) start(ctx context.Context, c *container) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), execStartTimeout)
	defer cancel()

	return c.freezer.startExec(ctx, func() error {
		e.mu.Lock()
		defer e.mu.Unlock()

		if e.child != nil || isClosed(e.done) {
			return errdefs.ErrFailedPrecondition.WithMessage("cannot start an exec twice")
		}

		err := e.spawnLocked(ctx, c)
		if err != nil {
			close(e.done)
		}
		return err
	})
}

func (e *execProcess) spawnLocked(ctx context.Context, c *container) error {
	if isClosed(c.main.child.reaped) { // checked under e.mu, so that c.endOthers misses none
		return fmt.Errorf("container %s init process is not running: %w", c.id, errdefs.ErrFailedPrecondition)
	}

	s, err := openStreams(e.spec.Terminal, e.stdinPath != "", e.mergeOutput)
	if err != nil {
		return err
	}

	fifos, err := e.openFIFOs(s)
	if err != nil {
		s.close()
		return err
	}

	child, err := c.runtime.exec(ctx, &e.spec, s)
	if err != nil {
		s.close()
		return verbError("exec", err)
	}

	e.child, e.streams = child, s
	if fifos.stdin != nil {
		e.input = fifos.stdinHolder
		go func() {
			_, _ = io.Copy(s.input, fifos.stdin) // fails if the process has closed its input
			s.input.Close()
		}()
	}

	s.copyOutputs(fifos.copyOutput)
	go func() {
		<-child.reaped
		e.finish()
	}()
	return nil
}

// execFIFOs are the shim's ends of an exec's FIFOs. It holds each open in both directions, so that the process gets
// neither EOF nor SIGPIPE when the daemon dies.
type execFIFOs struct {
	stdin, stdinHolder *os.File // nil without input
	outputs            map[string]*os.File
}

// openFIFOs opens the exec's FIFOs, to be closed with s.
func (e *execProcess) openFIFOs(s *streams) (_ *execFIFOs, err error) {
	open := func(path string, flag int) *os.File {
		if path == "" {
			return nil
		}

		f, openErr := os.OpenFile(path, flag|unix.O_NONBLOCK, 0)
		err = errors.Join(err, openErr)
		s.closers = append(s.closers, f)
		return f
	}

	fifos := &execFIFOs{
		stdin:       open(e.stdinPath, os.O_RDONLY),
		stdinHolder: open(e.stdinPath, os.O_WRONLY),
		outputs:     map[string]*os.File{},
	}
	for name, path := range e.outPaths {
		fifos.outputs[name] = open(path, os.O_RDWR)
	}

	return fifos, err
}

// copyOutput copies a stream to its FIFO, if it has one, and closes that at the end.
func (f *execFIFOs) copyOutput(name string, r io.Reader) error {
	to := io.Discard
	if fifo := f.outputs[name]; fifo != nil {
		defer fifo.Close()
		to = fifo
	}

	return shimdata.Copy(to, r)
}

// end kills the exec if it runs, and waits until it has ended.
func (e *execProcess) end() {
	if child, _ := e.running(); child != nil {
		child.kill()
		<-e.done
	}
}

// release waits up to timeout for the output of an exec that has ended, and closes its streams. An exec that has not
// been started never will be.
func (e *execProcess) release(timeout time.Duration) error {
	e.mu.Lock()
	s := e.streams
	if s == nil && !isClosed(e.done) {
		close(e.done)
	}
	e.mu.Unlock()

	switch {
	case s == nil:
		return nil
	case !isClosed(e.done):
		return errStillRunning
	}

	s.drain(timeout)
	s.close()
	return nil
}
