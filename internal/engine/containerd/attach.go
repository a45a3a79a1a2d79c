package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/escape"
	"shoal.dev/shoal/internal/engine/ledger"
)

// helloTimeout is how long a shim, which is a process of this host, may take to answer.
const helloTimeout = 10 * time.Second

// shimConn is a connection to a container's shim, which has greeted.
type shimConn struct {
	conn  net.Conn
	since time.Time // output from then on comes through it
	queue *shimdata.Queue
}

// attachRegistry are attachments to containers that do not run yet, and those to containers that do. The zero value holds none.
type attachRegistry struct {
	mu      sync.Mutex
	pending map[string]map[chan *shimConn]struct{} // each of size 1; nil is sent if the container will not run
	active  map[*shimConn]string                   // those that talk, with their containers
}

func (r *attachRegistry) addActive(shim *shimConn, id string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.active == nil {
		r.active = map[*shimConn]string{}
	}
	r.active[shim] = id
}

func (r *attachRegistry) removeActive(shim *shimConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.active, shim)
}

// unblockOutput takes what the shim of a container that has ended still has for clients, however slow they are: the shim goes.
func (r *attachRegistry) unblockOutput(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for shim, owner := range r.active {
		if owner == id {
			shim.queue.Rush()
		}
	}
}

func (r *attachRegistry) addPending(id string) chan *shimConn {
	ch := make(chan *shimConn, 1)
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.pending == nil {
		r.pending = map[string]map[chan *shimConn]struct{}{}
	}

	if r.pending[id] == nil {
		r.pending[id] = map[chan *shimConn]struct{}{}
	}

	r.pending[id][ch] = struct{}{}
	return ch
}

// removePending takes an attachment out, and closes the connection that it may have got meanwhile.
func (r *attachRegistry) removePending(id string, ch chan *shimConn) {
	r.mu.Lock()
	delete(r.pending[id], ch)
	if len(r.pending[id]) == 0 {
		delete(r.pending, id)
	}
	r.mu.Unlock()

	select {
	case shim := <-ch:
		if shim != nil {
			shim.conn.Close()
		}
	default:
	}
}

func (r *attachRegistry) takePending(id string) map[chan *shimConn]struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()

	list := r.pending[id]
	delete(r.pending, id)
	return list
}

// connectPending connects those who wait for a container to its shim, so that they hear its first byte.
func (e *Engine) connectPending(ctx context.Context, id string) {
	for ch := range e.attachments.takePending(id) {
		shim, err := e.dialShim(ctx, id)
		if err != nil {
			e.cfg.Log.Warn("cannot attach to a container that starts", "container", id, "error", err)
		}
		ch <- shim
	}
}

// dismissPending tells those who wait for a container that it will not run.
func (e *Engine) dismissPending(id string) {
	for ch := range e.attachments.takePending(id) {
		ch <- nil
	}
}

// attachPath is the socket of a container's shim for those who attach. It is as long as a shim's own.
func (c *Config) attachPath(id string) string { return filepath.Join(c.State, "a", id) }

// dialShim connects to a container's shim. It returns nil without an error if there is none: the container has ended.
func (e *Engine) dialShim(ctx context.Context, id string) (*shimConn, error) {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()

	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", e.cfg.attachPath(id))
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	deadline, _ := ctx.Deadline()
	_ = conn.SetReadDeadline(deadline)
	kind, data, err := shimdata.ReadFrame(conn, make([]byte, shimdata.MaxFrame))
	if err != nil || kind != shimdata.FrameHello {
		conn.Close()
		if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
			return nil, nil
		}

		return nil, fmt.Errorf("the shim of container %s greets with %d: %w", id[:12], kind, err)
	}

	_ = conn.SetReadDeadline(time.Time{})
	since, err := shimdata.HelloTime(data)
	if err != nil {
		conn.Close()
		return nil, err
	}

	return &shimConn{conn: conn, since: since, queue: shimdata.NewQueue()}, nil
}

// Attach implements engine.Attachments.
func (e *Engine) Attach(ctx context.Context, name string, o engine.AttachOptions) error {
	c, err := e.ledger.Find(name)
	if err != nil {
		return err
	}

	switch c.State.Status {
	case container.StatePaused:
		return ledger.Errorf(errdefs.ErrConflict, "container %s is paused, unpause the container before attach", name)
	case container.StateRestarting:
		return ledger.Errorf(errdefs.ErrConflict,
			"container %s is restarting, wait until the container is running", name)
	}

	keys, err := escape.Parse(o.DetachKeys)
	if err != nil {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "Invalid detach keys (%s) provided", o.DetachKeys)
	}
	if o.Logs && c.HostConfig.LogConfig.Type != "json-file" {
		return ledger.Errorf(errdefs.ErrNotImplemented, "configured logging driver does not support reading")
	}

	if !o.Stream {
		s, err := o.Open()
		if err != nil {
			return err
		}

		return e.replayLog(ctx, c, o, s, time.Time{})
	}

	// Those who wait are in the list before the state is looked at, and a start looks at the list after it has set the
	// state: nobody is missed.
	ch := e.attachments.addPending(c.ID)
	defer e.attachments.removePending(c.ID, ch)

	var shim *shimConn
	current, err := e.ledger.Find(c.ID)
	if err != nil {
		return err
	}

	if current.Running() {
		e.attachments.removePending(c.ID, ch)
		shim, err = e.dialShim(ctx, c.ID)
		if err != nil {
			return fmt.Errorf("attach to container %s: %w", c.ID[:12], err)
		}

		if shim != nil {
			defer shim.conn.Close()
		}
	}

	e.ledger.Report(c, "attach", nil)
	s, err := o.Open()
	if err != nil {
		return err
	}

	until := time.Time{}
	if shim != nil {
		until = shim.since
	}

	if o.Logs {
		if err := e.replayLog(ctx, c, o, s, until); err != nil {
			return err
		}
	}

	if shim == nil && !current.Running() {
		select {
		case shim = <-ch:
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		if shim != nil {
			defer shim.conn.Close()
		}
	}

	if shim == nil {
		return nil // it will not run, or has ended since it was looked at
	}

	return e.copyStreams(ctx, c, o, s, shim, keys)
}

// replayLog writes what the container's log holds, up to a time unless that is zero.
func (e *Engine) replayLog(
	ctx context.Context,
	c *ledger.Container,
	o engine.AttachOptions,
	s engine.Streams,
	until time.Time,
) error {
	logOpts := engine.LogOptions{
		Stdout: o.Stdout,
		Stderr: o.Stderr,
		Until:  until,
		Tail:   -1,
	}
	if !logOpts.Stdout && !logOpts.Stderr {
		return nil
	}

	return e.Logs(ctx, c.ID, logOpts, func(line engine.LogLine) error {
		w := s.Stdout
		if line.Stream == "stderr" {
			w = s.Stderr
		}

		if w == nil {
			return nil
		}

		_, err := w.Write(line.Line)
		return err
	})
}

// copyStreams passes streams both ways until one of them ends the attachment.
func (e *Engine) copyStreams(
	ctx context.Context,
	c *ledger.Container,
	o engine.AttachOptions,
	s engine.Streams,
	shim *shimConn,
	keys []byte,
) error {
	stop := context.AfterFunc(ctx, func() { shim.conn.Close(); shim.queue.Drop() })
	defer stop()
	defer shim.queue.Drop()

	e.attachments.addActive(shim, c.ID)
	defer e.attachments.removeActive(shim)

	outputDone := make(chan error, 1)
	go shim.readFrames()
	go func() { outputDone <- shim.copyOutput(o, s) }()

	inputDone := make(chan error, 1)
	if o.Stdin && s.Stdin != nil && c.Config.OpenStdin {
		stdinOnce := c.Config.StdinOnce && !c.Config.Tty
		go func() { inputDone <- shim.copyInput(s.Stdin, c.Config.Tty, stdinOnce, keys) }()
	}

	for {
		select {
		case err := <-outputDone:
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}

			return err
		case err := <-inputDone:
			if errors.Is(err, errStdinClosed) {
				inputDone = nil
				continue // its output is still wanted
			}

			if err == nil {
				e.ledger.Report(c, "detach", nil)
			}

			return nil
		}
	}
}

// readFrames takes frames from the shim until it has no more, which is also so if it was killed: its container is, too.
func (shim *shimConn) readFrames() {
	defer shim.queue.Finish()
	buf := make([]byte, shimdata.MaxFrame)
	for {
		kind, data, err := shimdata.ReadFrame(shim.conn, buf)
		if err != nil || kind == shimdata.FrameEnd || !shim.queue.Push(append([]byte{kind}, data...)) {
			return
		}
	}
}

// copyOutput passes on what the container writes until it has ended or the client has gone.
func (shim *shimConn) copyOutput(o engine.AttachOptions, s engine.Streams) error {
	for {
		b, more := shim.queue.Pop()
		if !more {
			return nil
		}

		var w io.Writer
		switch {
		case b[0] == shimdata.FrameStdout && o.Stdout:
			w = s.Stdout
		case b[0] == shimdata.FrameStderr && o.Stderr:
			w = s.Stderr
		}

		if w == nil {
			continue
		}
		if _, err := w.Write(b[1:]); err != nil {
			return nil // the client has gone
		}
	}
}

// copyInput passes on what the client sends. It returns nil after the detach keys, errStdinOver if the container was told
// that no more will come, and another error if the client has gone or sends no more.
func (shim *shimConn) copyInput(r io.Reader, tty, stdinOnce bool, keys []byte) error {
	if tty {
		r = escape.NewReader(r, keys)
	}

	buf := make([]byte, 16<<10)
	var frame []byte
	for {
		n, err := r.Read(buf)
		if n > 0 {
			frame = shimdata.AppendFrame(frame[:0], shimdata.FrameStdin, buf[:n])
			if _, err := shim.conn.Write(frame); err != nil {
				return errStdinClosed // the container has ended, which its output will say
			}
		}

		switch {
		case err == nil:
		case errors.Is(err, escape.ErrDetached):
			return nil
		case stdinOnce:
			_, _ = shim.conn.Write(shimdata.AppendFrame(frame[:0], shimdata.FrameEnd, nil))
			return errStdinClosed
		default:
			return err
		}
	}
}
