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
	"github.com/moby/term"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
)

// helloTimeout bounds connecting to a shim and reading its hello frame.
const helloTimeout = 10 * time.Second

// shimConn is a connection to a shim's attach socket, after the hello frame.
type shimConn struct {
	conn  net.Conn
	since time.Time // the connection carries all output from this time on
	queue *shimdata.Queue
}

// attachRegistry tracks attached clients. A client is pending until its container starts, then active. The zero value
// is ready to use.
type attachRegistry struct {
	mu sync.Mutex
	// pending holds a channel of capacity 1 for each waiting client, by container ID. The channel receives the
	// connection, or nil if the container will not start.
	pending map[string]map[chan *shimConn]struct{}
	active  map[*shimConn]string // values are container IDs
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

// unblockOutput buffers an exited container's remaining output however slow its clients are, because the shim is
// about to be deleted.
func (r *attachRegistry) unblockOutput(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for shim, owner := range r.active {
		if owner == id {
			shim.queue.LiftLimit()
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

// removePending unregisters a waiting client and closes any connection it has not picked up.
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

// connectPending connects waiting clients to the container's shim, so that they see the output from its first byte.
func (e *Engine) connectPending(ctx context.Context, id string) {
	for ch := range e.attachments.takePending(id) {
		shim, err := e.dialShim(ctx, id)
		if err != nil {
			e.cfg.Log.Warn("cannot attach to a starting container", "container", id, "error", err)
		}
		ch <- shim
	}
}

// dismissPending notifies waiting clients that the container will not start.
func (e *Engine) dismissPending(id string) {
	for ch := range e.attachments.takePending(id) {
		ch <- nil
	}
}

// attachDir returns the directory of the shims' attach sockets. Its name is short because of maxStatePathLen.
func (c *Config) attachDir() string { return filepath.Join(c.State, "a") }

// attachPath returns the attach socket of a container's shim.
func (c *Config) attachPath(id string) string { return filepath.Join(c.attachDir(), id) }

// dialShim connects to a container's shim. It returns nil, nil if the shim is gone because the container has exited.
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
	kind, data, err := shimdata.ReadFrame(conn, make([]byte, shimdata.MaxFrameSize))
	if err != nil || kind != shimdata.FrameHello {
		conn.Close()
		if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
			return nil, nil
		}

		return nil, fmt.Errorf("the shim of container %s sent frame kind %d instead of a hello: %w", id[:12], kind, err)
	}

	_ = conn.SetReadDeadline(time.Time{})
	since, err := shimdata.DecodeHello(data)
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

	keys, err := ledger.ParseDetachKeys(o.DetachKeys)
	if err != nil {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "Invalid detach keys (%s) provided", o.DetachKeys)
	}
	if err := logs.CheckReadable(c.HostConfig.LogConfig); o.Logs && err != nil {
		return err
	}

	if !o.Stream {
		s, err := o.Open()
		if err != nil {
			return err
		}

		return e.replayLog(ctx, c, o, s, time.Time{})
	}

	// Register before checking the state. startLocked publishes the running state before its last call of
	// connectPending, so no client is missed.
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
		return nil // the container will not start, or has just exited
	}

	return e.copyStreams(ctx, c, o, s, shim, keys)
}

// replayLog writes the container's log to s. A non-zero until excludes later lines.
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

// copyStreams copies between the client and the shim until the output ends or the client detaches.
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
				continue // keep copying output
			}

			if err == nil {
				e.ledger.Report(c, "detach", nil)
			}

			return nil
		}
	}
}

// readFrames queues frames, each prefixed by its kind, until the output ends. A broken connection also ends it, since
// a container dies with its shim.
func (shim *shimConn) readFrames() {
	defer shim.queue.Finish()
	buf := make([]byte, shimdata.MaxFrameSize)
	for {
		kind, data, err := shimdata.ReadFrame(shim.conn, buf)
		if err != nil || kind == shimdata.FrameEnd || !shim.queue.Push(append([]byte{kind}, data...)) {
			return
		}
	}
}

// copyOutput writes queued output to the client until the container exits or the client disconnects.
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
			return nil // the client has disconnected
		}
	}
}

// copyInput forwards the client's input to the shim. It returns nil after the detach keys, errStdinClosed once the
// container's stdin is closed, and otherwise the error from r, including io.EOF.
func (shim *shimConn) copyInput(r io.Reader, tty, stdinOnce bool, keys []byte) error {
	if tty {
		r = term.NewEscapeProxy(r, keys)
	}

	buf := make([]byte, 16<<10)
	var frame []byte
	for {
		n, err := r.Read(buf)
		if n > 0 {
			frame = shimdata.AppendFrame(frame[:0], shimdata.FrameStdin, buf[:n])
			if _, err := shim.conn.Write(frame); err != nil {
				return errStdinClosed // the container has exited; copyOutput will notice
			}
		}

		switch {
		case err == nil:
		case errors.Is(err, term.EscapeError{}):
			return nil
		case stdinOnce:
			_, _ = shim.conn.Write(shimdata.AppendFrame(frame[:0], shimdata.FrameEnd, nil))
			return errStdinClosed
		default:
			return err
		}
	}
}
