package enginetest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// client is the client side of an attach or exec.
type client struct {
	in       *io.PipeWriter
	streams  engine.Streams
	out, err safeBuffer
	opened   chan struct{}
	done     chan error
}

// safeBuffer is a buffer that is safe for concurrent use.
type safeBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *safeBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *safeBuffer) String() string { b.mu.Lock(); defer b.mu.Unlock(); return b.buf.String() }

func newClient() *client {
	r, w := io.Pipe()
	c := &client{in: w, opened: make(chan struct{}), done: make(chan error, 1)}
	c.streams = engine.Streams{Stdin: r, Stdout: &c.out, Stderr: &c.err}
	return c
}

func (c *client) open() (engine.Streams, error) {
	close(c.opened)
	return c.streams, nil
}

// attach attaches a new client and waits until its streams are open.
func (s *suite) attach(name string, o engine.AttachOptions) *client {
	s.Helper()
	c := newClient()
	o.Open = c.open
	o.Stdout, o.Stderr = true, true
	go func() { c.done <- s.Engine.Attach(s.ctx, name, o) }()
	s.Cleanup(func() { c.in.Close() })
	select {
	case <-c.opened:
	case err := <-c.done:
		select {
		case <-c.opened: // it opened and has already finished
			c.done <- err
		default:
			s.Fatalf("attach: %v", err)
		}
	}

	return c
}

func (s *suite) waitDone(c *client) {
	s.Helper()
	select {
	case err := <-c.done:
		if err != nil {
			s.Errorf("the streams ended with %v", err)
		}
	case <-s.ctx.Done():
		s.Fatal("the streams do not end")
	}
}

func (s *suite) createExec(name string, r container.ExecCreateRequest) string {
	s.Helper()
	id, err := s.Engine.CreateExec(s.ctx, name, r)
	if err != nil {
		s.Fatalf("create exec: %v", err)
	}
	return id
}

// startExec runs an exec to completion with the given input, and returns its output and exit code.
func (s *suite) startExec(id, input string) (out, errOut string, code int) {
	s.Helper()
	c := newClient()
	go func() {
		io.WriteString(c.in, input)
		c.in.Close()
	}()
	if err := s.Engine.StartExec(s.ctx, id, engine.ExecStart{Open: c.open}); err != nil {
		s.Fatalf("start exec: %v", err)
	}

	i, err := s.Engine.InspectExec(s.ctx, id)
	if err != nil || i.Running || i.ExitCode == nil {
		s.Fatalf("inspect exec after its end: %+v, %v", i, err)
	}

	return c.out.String(), c.err.String(), *i.ExitCode
}

func testExec(s *suite) {
	name := s.startSleeper(engine.Spec{})
	all := container.ExecCreateRequest{AttachStdin: true, AttachStdout: true, AttachStderr: true}
	cmd := func(steps ...string) container.ExecCreateRequest {
		r := all
		r.Cmd = s.Command(steps...)
		return r
	}

	id := s.createExec(name, cmd("print hello", "warn oh", "exit 3"))
	s.equal("ExecIDs", s.inspect(name).ExecIDs, []string{id})
	i, err := s.Engine.InspectExec(s.ctx, id)
	if err != nil {
		s.Fatal(err)
	}

	s.equal("before the start", []any{i.Running, i.ExitCode == nil, i.ContainerID, i.OpenStdin},
		[]any{false, true, name, true})
	out, errOut, code := s.startExec(id, "")
	s.equal("exec", []any{out, errOut, code}, []any{"hello\n", "oh\n", 3})
	s.equal("ExecIDs after the end", len(s.inspect(name).ExecIDs), 0)
	s.wantErr(s.Engine.StartExec(s.ctx, id, engine.ExecStart{Detach: true}),
		errdefs.IsConflict, "exec command "+id+" has already run")

	// A large input is delivered up to EOF.
	input := strings.Repeat("0123456789abcde\n", 40000)
	out, _, code = s.startExec(s.createExec(name, cmd("cat", "exit 4")), input)
	if out != input || code != 4 {
		s.Errorf("cat gave %d of %d bytes back and ended with %d", len(out), len(input), code)
	}

	// Streams that were not requested are not attached.
	r := cmd("cat", "print x", "warn y")
	r.AttachStdin, r.AttachStderr = false, false
	out, errOut, code = s.startExec(s.createExec(name, r), "lost")
	s.equal("only stdout", []any{out, errOut, code}, []any{"x\n", "", 0})

	none := cmd()
	none.Cmd = nil
	_, err = s.Engine.CreateExec(s.ctx, name, none)
	s.wantErr(err, errdefs.IsInvalidArgument, "No exec command specified")
	bad := cmd("exit 0")
	bad.DetachKeys = "ctrl-"
	_, err = s.Engine.CreateExec(s.ctx, name, bad)
	s.wantErr(err, errdefs.IsInvalidArgument, "Invalid escape keys (ctrl-) provided")
	_, err = s.Engine.CreateExec(s.ctx, "nobody", cmd("exit 0"))
	s.wantErr(err, errdefs.IsNotFound, "No such container: nobody")
	_, err = s.Engine.InspectExec(s.ctx, "nothing")
	s.wantErr(err, errdefs.IsNotFound, "No such exec instance: nothing")
	s.wantErr(s.Engine.StartExec(s.ctx, "nothing", engine.ExecStart{}),
		errdefs.IsNotFound, "No such exec instance: nothing")
	s.wantErr(s.Engine.ResizeExec(s.ctx, "nothing", 1, 1), errdefs.IsNotFound, "No such exec instance: nothing")

	late := s.createExec(name, cmd("exit 0"))
	if err := s.Engine.Kill(s.ctx, name, ""); err != nil {
		s.Fatal(err)
	}

	s.wantErr(s.Engine.StartExec(s.ctx, late, engine.ExecStart{Detach: true}),
		errdefs.IsConflict, "container "+name+" is not running")
	_, err = s.Engine.CreateExec(s.ctx, name, cmd("exit 0"))
	s.wantErr(err, errdefs.IsConflict, "container "+name+" is not running")
}

func testExecMissing(s *suite) {
	name := s.startSleeper(engine.Spec{})
	id := s.createExec(name, container.ExecCreateRequest{Cmd: []string{"missing-program"}, AttachStdout: true})
	c := newClient()
	err := s.Engine.StartExec(s.ctx, id, engine.ExecStart{Open: c.open})
	const want = `OCI runtime exec failed: exec failed: unable to start container process: ` +
		`exec: "missing-program": executable file not found in $PATH: unknown`
	if err == nil || err.Error() != want {
		s.Errorf("error %v; want %s", err, want)
	}

	i, err := s.Engine.InspectExec(s.ctx, id)
	if err != nil || i.Running || i.ExitCode == nil || *i.ExitCode != 127 {
		s.Errorf("inspect: %+v, %v; want exit code 127", i, err)
	}
}

// testExecBroken checks that an exec can be started again after opening the client's streams has failed.
func testExecBroken(s *suite) {
	name := s.startSleeper(engine.Spec{})
	id := s.createExec(name, container.ExecCreateRequest{Cmd: s.Command("print x", "exit 5"), AttachStdout: true})
	boom := errors.New("boom")
	failOpen := func() (engine.Streams, error) { return engine.Streams{}, boom }
	if err := s.Engine.StartExec(s.ctx, id, engine.ExecStart{Open: failOpen}); !errors.Is(err, boom) {
		s.Errorf("error %v; want boom", err)
	}
	out, _, code := s.startExec(id, "")
	s.equal("second start", []any{out, code}, []any{"x\n", 5})
}

func testExecDetach(s *suite) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	events := s.Engine.Events(ctx)
	name := s.startSleeper(engine.Spec{})
	id := s.createExec(name, container.ExecCreateRequest{Cmd: s.Command("exit 6")})
	if err := s.Engine.StartExec(s.ctx, id, engine.ExecStart{Detach: true}); err != nil {
		s.Fatal(err)
	}

	var got []string
	for e := range events {
		if e.ID != name || !strings.HasPrefix(e.Action, "exec_") {
			continue
		}

		action, _, _ := strings.Cut(e.Action, ":")
		s.equal("execID of "+action, e.Attributes["execID"], id)
		got = append(got, action)
		if action == "exec_die" {
			s.equal("exitCode", e.Attributes["exitCode"], "6")
			break
		}
	}

	s.equal("events", got, []string{"exec_create", "exec_start", "exec_die"})
	i, err := s.Engine.InspectExec(s.ctx, id)
	if err != nil || i.ExitCode == nil || *i.ExitCode != 6 {
		s.Errorf("inspect: %+v, %v; want exit code 6", i, err)
	}
}

// testExecOutlives checks that a command keeps running after its client disconnects.
func testExecOutlives(s *suite) {
	name := s.startSleeper(engine.Spec{})
	id := s.createExec(name, container.ExecCreateRequest{Cmd: s.Command("print x", "sleep"), AttachStdout: true})
	ctx, cancel := context.WithCancel(s.ctx)
	c := newClient()
	go func() { c.done <- s.Engine.StartExec(ctx, id, engine.ExecStart{Open: c.open}) }()
	s.waitFor("the command has written its output", func() bool { return c.out.String() == "x\n" })
	cancel()
	if err := <-c.done; !errors.Is(err, context.Canceled) {
		s.Errorf("start: %v; want that it was cancelled", err)
	}

	i, err := s.Engine.InspectExec(s.ctx, id)
	if err != nil || !i.Running || i.Pid == 0 {
		s.Errorf("the command does not run on: %+v, %v", i, err)
	}

	s.wantErr(s.Engine.StartExec(s.ctx, id, engine.ExecStart{Detach: true}),
		errdefs.IsConflict, "exec command "+id+" is already running")
	if err := s.Engine.Kill(s.ctx, name, ""); err != nil {
		s.Fatal(err)
	}

	s.waitFor("it ended with its container", func() bool {
		i, err := s.Engine.InspectExec(s.ctx, id)
		return err == nil && !i.Running && i.ExitCode != nil && *i.ExitCode == 137
	})
}

// testAttachBefore attaches and then starts, as `docker run` does. No output may be lost.
func testAttachBefore(s *suite) {
	id := s.create(engine.Spec{}, "print one", "warn two", "exit 3")
	c := s.attach(id, engine.AttachOptions{Stream: true})
	s.start(id)
	s.waitDone(c)
	s.equal("streams", []string{c.out.String(), c.err.String()}, []string{"one\n", "two\n"})
	s.equal("exit code", s.wait(id), 3)
	s.equal("the log has it, too", slices.Sorted(slices.Values(s.logLines(id, fullLog))),
		[]string{"err: two", "out: one"})

	// A second run, with the log of the first.
	c = s.attach(id, engine.AttachOptions{Stream: true, Logs: true})
	s.start(id)
	s.waitDone(c)
	s.equal("with the log", []string{c.out.String(), c.err.String()}, []string{"one\none\n", "two\ntwo\n"})
	s.wait(id)
	c = s.attach(id, engine.AttachOptions{Logs: true})
	s.waitDone(c)
	s.equal("only the log", []string{c.out.String(), c.err.String()}, []string{"one\none\n", "two\ntwo\n"})
}

func testAttachStdin(s *suite) {
	spec := engine.Spec{Config: &container.Config{OpenStdin: true, StdinOnce: true}}
	id := s.create(spec, "cat", "exit 7")
	c := s.attach(id, engine.AttachOptions{Stream: true, Stdin: true})
	s.start(id)
	input := strings.Repeat("0123456789abcde\n", 40000)
	if _, err := io.WriteString(c.in, input); err != nil {
		s.Fatal(err)
	}

	c.in.Close()
	s.waitDone(c)
	if got := c.out.String(); got != input {
		s.Errorf("cat gave %d of %d bytes back", len(got), len(input))
	}

	s.equal("exit code", s.wait(id), 7)
}

// testAttachTwice checks that, without StdinOnce, a container's stdin stays open when a client closes its own.
func testAttachTwice(s *suite) {
	spec := engine.Spec{Config: &container.Config{OpenStdin: true}}
	id := s.create(spec, "print ready", "cat")
	s.start(id)
	s.waitForLines(id, 1)
	listener := s.attach(id, engine.AttachOptions{Stream: true})
	for _, word := range []string{"first\n", "second\n"} {
		c := s.attach(id, engine.AttachOptions{Stream: true, Stdin: true})
		if _, err := io.WriteString(c.in, word); err != nil {
			s.Fatal(err)
		}

		s.waitFor("the container answers", func() bool { return c.out.String() == word })
		c.in.Close()
		s.waitDone(c)
		s.equal("still running", s.inspect(id).State.Running, true)
	}

	if err := s.Engine.Kill(s.ctx, id, ""); err != nil {
		s.Fatal(err)
	}

	s.waitDone(listener)
	s.equal("output of the read-only client", listener.out.String(), "first\nsecond\n")
}

func testAttachDetach(s *suite) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	events := s.Engine.Events(ctx)
	spec := engine.Spec{Config: &container.Config{OpenStdin: true, Tty: true}}
	id := s.create(spec, "print ready", "cat")
	s.start(id)
	s.waitForLines(id, 1)
	if err := s.Engine.Resize(s.ctx, id, 30, 100); err != nil {
		s.Errorf("resize: %v", err)
	}

	c := s.attach(id, engine.AttachOptions{Stream: true, Stdin: true, DetachKeys: "ctrl-x,y"})
	if _, err := io.WriteString(c.in, "ab\n\x18y"); err != nil {
		s.Fatal(err)
	}

	s.waitDone(c)
	s.equal("still running", s.inspect(id).State.Running, true)
	for e := range events {
		if e.ID == id && e.Action == "detach" {
			break
		}
	}

	bad := newClient()
	s.wantErr(s.Engine.Attach(s.ctx, id, engine.AttachOptions{
		Stream:     true,
		DetachKeys: "ab",
		Open:       bad.open,
	}), errdefs.IsInvalidArgument, "Invalid detach keys (ab) provided")
	s.wantErr(s.Engine.Attach(s.ctx, "nobody", engine.AttachOptions{Open: bad.open}),
		errdefs.IsNotFound, "No such container: nobody")
	if err := s.Engine.Kill(s.ctx, id, ""); err != nil {
		s.Fatal(err)
	}

	s.wantErr(s.Engine.Resize(s.ctx, id, 1, 1), errdefs.IsConflict, "container "+id+" is not running")
}

// testAttachRemoved checks that a waiting client is released if the container is removed instead of started.
func testAttachRemoved(s *suite) {
	id := s.create(engine.Spec{}, "exit 0")
	c := s.attach(id, engine.AttachOptions{Stream: true})
	if err := s.Engine.Remove(s.ctx, id, true); err != nil {
		s.Fatal(err)
	}
	s.waitDone(c)
}
