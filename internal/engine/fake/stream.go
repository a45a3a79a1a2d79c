package fake

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/term"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Attach implements engine.Attachments.
func (e *Engine) Attach(ctx context.Context, name string, o engine.AttachOptions) error {
	c, err := e.ledger.Find(name)
	if err != nil {
		return err
	}

	keys, err := ledger.ParseDetachKeys(o.DetachKeys)
	if err != nil {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "Invalid detach keys (%s) provided", o.DetachKeys)
	}

	e.mu.Lock()
	proc := e.processes[c.ID]
	if proc == nil {
		proc = &process{changed: make(chan struct{})}
		e.processes[c.ID] = proc
	}

	last := proc.generation
	next := len(proc.log)
	if o.Logs {
		next = 0
	}

	if now, err := e.ledger.Find(c.ID); err == nil && !now.Running() {
		last++ // wait for the next run to finish
	}
	e.mu.Unlock()

	s, err := o.Open()
	if err != nil {
		return err
	}

	inputDone := make(chan error, 1)
	if o.Stdin && s.Stdin != nil {
		go func() { inputDone <- e.feedInput(c, proc, s.Stdin, keys) }()
	}

	for {
		e.mu.Lock()
		lines := slices.Clone(proc.log[next:])
		changed := proc.changed
		ended := proc.generation > last
		next = len(proc.log)
		e.mu.Unlock()

		for _, l := range lines {
			to := map[string]io.Writer{"stdout": s.Stdout, "stderr": s.Stderr}[l.Stream]
			if l.Stream == "stdout" && !o.Stdout || l.Stream == "stderr" && !o.Stderr || to == nil {
				continue
			}
			if _, err := to.Write(l.Line); err != nil {
				return nil // the client disconnected
			}
		}

		if ended || !o.Stream {
			return nil
		}

		select {
		case <-changed:
		case err := <-inputDone:
			inputDone = nil
			if err == nil {
				e.ledger.Report(c, "detach", nil)
			}

			if !errors.Is(err, errStdinClosed) {
				return nil
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

var errStdinClosed = errors.New("stdin closed")

// feedInput copies a client's input to a container. It returns nil after the detach keys, and errStdinClosed if it
// closed the container's stdin.
func (e *Engine) feedInput(c *ledger.Container, proc *process, from io.Reader, keys []byte) error {
	if c.Config.Tty {
		from = term.NewEscapeProxy(from, keys)
	}

	buf := make([]byte, 4096)
	for {
		n, err := from.Read(buf)
		closeStdin := err != nil && c.Config.StdinOnce && !c.Config.Tty
		e.mu.Lock()
		proc.input = append(proc.input, buf[:n]...)
		proc.stdinClosed = proc.stdinClosed || closeStdin
		generation := proc.generation
		readingStdin := len(proc.steps) > 0 && proc.steps[0] == "cat"
		e.mu.Unlock()
		if readingStdin {
			e.runSteps(c.ID, proc, generation)
		}

		switch {
		case errors.Is(err, term.EscapeError{}):
			return nil
		case closeStdin:
			return errStdinClosed
		case err != nil:
			return err
		}
	}
}

// Resize implements engine.Attachments.
func (e *Engine) Resize(_ context.Context, name string, _, _ uint) error {
	c, err := e.ledger.Find(name)
	if err != nil {
		return err
	}
	if !c.Running() {
		return ledger.Errorf(errdefs.ErrConflict, "container %s is not running", c.ID)
	}
	return nil
}

// CreateExec implements engine.Execs.
func (e *Engine) CreateExec(_ context.Context, name string, r container.ExecCreateRequest) (string, error) {
	ex, err := e.execs.Add(e.ledger, name, r)
	if err != nil {
		return "", err
	}

	e.ledger.NoteEntry(ex.Container.ID)
	return ex.ID, nil
}

// InspectExec implements engine.Execs.
func (e *Engine) InspectExec(_ context.Context, id string) (*container.ExecInspectResponse, error) {
	ex, err := e.execs.Find(id)
	if err != nil {
		return nil, err
	}
	return ex.Inspect(), nil
}

// ResizeExec implements engine.Execs.
func (e *Engine) ResizeExec(_ context.Context, id string, _, _ uint) error {
	_, err := e.execs.Find(id)
	return err
}

// StartExec implements engine.Execs. The command is a script like a container's. One that starts with "missing" fails
// as not found.
func (e *Engine) StartExec(ctx context.Context, id string, o engine.ExecStart) error {
	ex, err := e.execs.Claim(e.ledger, id)
	if err != nil {
		return err
	}

	s, err := ex.Open(e.ledger, o)
	if err != nil {
		return err
	}

	if strings.HasPrefix(ex.Request.Cmd[0], "missing") {
		ex.MarkFailed(127)
		return ledger.Errorf(errdefs.ErrInvalidArgument,
			"OCI runtime exec failed: exec failed: unable to start container process: "+
				"exec: %q: executable file not found in $PATH: unknown", ex.Request.Cmd[0])
	}

	ex.MarkStarted(1000)
	ended := make(chan error, 1)
	go func() {
		code, err := e.runExec(context.Background(), ex, s)
		ex.MarkExited(e.ledger, code, map[string]string{"exitCode": strconv.Itoa(code)})
		if errors.Is(err, term.EscapeError{}) {
			e.ledger.Report(ex.Container, "exec_detach", map[string]string{"execID": ex.ID})
		}

		ended <- nil
	}()
	if o.Detach {
		return nil
	}

	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// runExec executes an exec's steps. The command is killed when ctx is done.
func (e *Engine) runExec(ctx context.Context, ex *ledger.Exec, s engine.Streams) (code int, err error) {
	write := func(w io.Writer, line []byte) {
		if w != nil {
			_, _ = w.Write(line) // a disconnected client does not stop the command
		}
	}

	for _, step := range parseSteps(ex.Request.Cmd) {
		verb, arg, _ := strings.Cut(step, " ")
		switch verb {
		case "print":
			write(s.Stdout, fmt.Appendln(nil, arg))
		case "warn":
			write(s.Stderr, fmt.Appendln(nil, arg))
		case "cat":
			if s.Stdin == nil {
				continue
			}

			from := s.Stdin
			if ex.Request.Tty {
				from = term.NewEscapeProxy(from, ex.Keys)
			}

			var all bytes.Buffer
			_, err = all.ReadFrom(from)
			write(s.Stdout, all.Bytes())
		case "exit":
			code, _ = strconv.Atoi(arg)
			return code, err
		case "sleep":
			sctx, cancel := context.WithCancel(ctx)
			if d, err := time.ParseDuration(arg); err == nil {
				sctx, cancel = context.WithTimeout(ctx, d)
			}

			exited, werr := e.ledger.Wait(sctx, ex.Container.ID, container.WaitConditionNotRunning)
			if werr == nil {
				werr = (<-exited).Err
			}

			cancel()
			if werr == nil || ctx.Err() != nil {
				return 137, err // killed, or its container exited
			}
		}
	}

	return 0, err
}
