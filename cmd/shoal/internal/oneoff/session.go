package oneoff

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	containercli "github.com/docker/cli/cli/command/container"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// noDetachKeys is a sequence that nobody types. A one-off command cannot be detached, and the default keys would
	// hold back Ctrl-P.
	noDetachKeys = "ctrl-^,ctrl-@,ctrl-^,ctrl-@"
	// maxExitDelay is how long after the end of its output a container's exit is waited for, before the streams count as
	// broken. A busy node takes seconds to report an exit, and a broken link also ends that wait at once.
	maxExitDelay = 15 * time.Second
	// startCheckInterval is how often a task is checked until its container has started.
	startCheckInterval = 2 * time.Second
)

// errBroken means that the streams have ended before the command's exit was reported.
var errBroken = errors.New("the connection broke")

// session is the client's side of a one-off command, from when its task has a node.
//
// The streams pass through a manager and the node's link, so they break when either manager or node restarts. The
// command runs on meanwhile, and the session attaches again.
type session struct {
	cli     command.Cli
	task    string
	command shoalapi.Command

	// ctx does not end with Ctrl-C, which is passed to the command. It ends when the node has given up on this client.
	ctx    context.Context
	cancel context.CancelCauseFunc
	keeper sync.WaitGroup

	node         string
	attached     chan struct{} // closed by markAttached
	markAttached func()
}

func newSession(ctx context.Context, dockerCLI command.Cli, task string, c shoalapi.Command) *session {
	s := &session{cli: dockerCLI, task: task, command: c}
	s.ctx, s.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	s.attached = make(chan struct{})
	s.markAttached = sync.OnceFunc(func() { close(s.attached) })
	return s
}

func (s *session) close() {
	s.cancel(nil)
	s.keeper.Wait()
}

// keepAlive begins to tell the task's node that this client is there, unless it has begun.
func (s *session) keepAlive(node string) {
	if s.node == "" {
		s.node = node
		s.keeper.Go(func() { s.cancel(s.sendHeartbeats()) })
	}
}

// sendHeartbeats returns when the session ends, or with an error once the node has ended the command.
func (s *session) sendHeartbeats() error {
	calls := daemon.NewNodeCalls(s.cli.Client())
	defer calls.Close()

	path, attached := shoalapi.PathCommandKeep.For(s.task), s.attached
	for reached := time.Now(); ; {
		ctx, cancel := context.WithTimeout(s.ctx, requestTimeout)
		err := calls.Post(ctx, s.node, path)
		cancel()

		pause := shoalapi.KeepInterval
		switch {
		case err == nil || errdefs.IsNotFound(err): // the task has yet to arrive, or has left output to be read
			reached = time.Now()
		case time.Since(reached) > cluster.ClientTimeout:
			return fmt.Errorf("the task's node was out of reach for %v, which ends the command: %w",
				cluster.ClientTimeout, err)
		default:
			pause = retryInterval
		}

		select {
		case <-attached:
			path, attached = path+"?attached=1", nil
		case <-time.After(pause):
		case <-s.ctx.Done():
			return nil
		}
	}
}

// run connects the user to the container, lets it start, and returns its exit code as a [cli.StatusError].
func (s *session) run(id string) error {
	api, err := daemon.NewClient(s.cli.Client(), shoalapi.HeaderNode, s.node)
	if err != nil {
		return err
	}
	defer api.Close()

	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(signals)
	go s.forwardSignals(api, id, signals)
	go s.watchStart(api, id)

	restore, err := s.prepareTerminal(api, id)
	if err != nil {
		return err
	}
	defer restore()

	code, isWhole, err := s.followToEnd(api, id)
	switch {
	case err != nil:
		return err
	case code != 0:
		return cli.StatusError{StatusCode: code}
	case !isWhole && !s.command.TTY:
		return errors.New("the command exited with 0, but a part of its input or output may have been lost")
	}

	return nil
}

// forwardSignals passes signals to the command. One that cannot be passed on ends the session.
func (s *session) forwardSignals(api client.APIClient, id string, signals <-chan os.Signal) {
	for {
		select {
		case sig := <-signals:
			ctx, cancel := context.WithTimeout(s.ctx, requestTimeout)
			number := strconv.Itoa(int(sig.(syscall.Signal)))
			_, err := api.ContainerKill(ctx, id, client.ContainerKillOptions{Signal: number})
			cancel()
			if err != nil {
				s.cancel(err)
			}
		case <-s.ctx.Done():
			return
		}
	}
}

// watchStart ends the session if the task ends before its container has started. The streams would not notice.
func (s *session) watchStart(api client.APIClient, id string) {
	for wait.Sleep(s.ctx, startCheckInterval) == nil {
		t, taskErr := inspectTask(s.ctx, s.cli.Client(), s.task)
		state, err := s.inspect(api, id)
		switch {
		case err != nil || state.Status != container.StateCreated || state.Error != "":
			return
		case taskErr == nil && cluster.Terminal(t.Status.State):
			s.cancel(fmt.Errorf("the command did not start: its task is %s", describeStatus(t)))
		}
	}
}

// prepareTerminal hands the user's keys and window size to the command, if that has a terminal.
func (s *session) prepareTerminal(api client.APIClient, id string) (restore func(), err error) {
	if s.command.TTY && s.cli.Out().IsTerminal() {
		_ = containercli.MonitorTtySize(s.ctx, nodeCli{s.cli, quietResizer{api}}, id, false) // it never fails
	}
	if !s.command.TTY || !s.command.Stdin {
		return func() {}, nil
	}

	restore = func() {
		s.cli.Out().RestoreTerminal()
		s.cli.In().RestoreTerminal()
	}
	if err := s.cli.In().SetRawTerminal(); err != nil {
		return nil, err
	}
	if err := s.cli.Out().SetRawTerminal(); err != nil {
		restore()
		return nil, err
	}

	return restore, nil
}

// quietResizer hides that a container which does not run cannot be resized. It starts with the right size.
type quietResizer struct{ client.APIClient }

func (q quietResizer) ContainerResize(
	ctx context.Context,
	id string,
	o client.ContainerResizeOptions,
) (client.ContainerResizeResult, error) {
	result, _ := q.APIClient.ContainerResize(ctx, id, o)
	return result, nil
}

// followToEnd attaches as often as it takes. isWhole is false if the streams broke while the command may have run.
func (s *session) followToEnd(api client.APIClient, id string) (code int, isWhole bool, err error) {
	var input <-chan []byte
	if s.command.Stdin {
		input = readChunks(s.ctx, s.cli.In())
	}

	isWhole = true
	for until := container.WaitConditionNextExit; ; {
		code, err := s.follow(api, id, until, input)
		if err == nil {
			return code, isWhole, nil
		}

		if wait.Sleep(s.ctx, retryInterval) != nil {
			return 0, false, context.Cause(s.ctx)
		}

		state, err := s.inspect(api, id)
		switch {
		case err != nil:
			return 0, false, err
		case state.Status == container.StateCreated && state.Error != "":
			return 0, false, cli.StatusError{StatusCode: state.ExitCode, Status: state.Error}
		case hasExited(state):
			return state.ExitCode, false, nil
		case state.Running:
			until = container.WaitConditionNotRunning
		}

		if s.hasAttached() {
			isWhole = false
			fmt.Fprint(s.cli.Err(), "shoal: attaching again; what was printed meanwhile is missing\r\n")
			if !s.command.TTY {
				input = nil // some input may be lost, so the command must not get the rest
			}
		}
	}
}

func hasExited(state *container.State) bool {
	return state.Status != container.StateCreated && !state.Running
}

func (s *session) hasAttached() bool { return wait.IsClosed(s.attached) }

// inspect returns the container's state, as soon as its node answers.
func (s *session) inspect(api client.APIClient, id string) (*container.State, error) {
	for {
		ctx, cancel := context.WithTimeout(s.ctx, requestTimeout)
		found, err := api.ContainerInspect(ctx, id, client.ContainerInspectOptions{})
		cancel()
		if errdefs.IsNotFound(err) {
			return nil, s.explainEnd()
		}
		if err == nil && found.Container.State != nil {
			return found.Container.State, nil
		}
		if wait.Sleep(s.ctx, retryInterval) != nil {
			return nil, context.Cause(s.ctx)
		}
	}
}

// explainEnd returns why the task has ended without its command's exit.
func (s *session) explainEnd() error {
	t, err := inspectTask(s.ctx, s.cli.Client(), s.task)
	if err != nil {
		return fmt.Errorf("the command's task is gone: %w", err)
	}
	return fmt.Errorf("the command's task is %s", describeStatus(t))
}

// follow attaches once, and returns the exit code if the streams lasted until the exit.
func (s *session) follow(
	api client.APIClient,
	id string,
	until container.WaitCondition,
	input <-chan []byte,
) (int, error) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()

	exit := api.ContainerWait(ctx, id, client.ContainerWaitOptions{Condition: until})
	streams, err := api.ContainerAttach(ctx, id, client.ContainerAttachOptions{
		Stream:     true,
		Stdin:      input != nil,
		Stdout:     true,
		Stderr:     true,
		DetachKeys: noDetachKeys,
	})
	if err != nil {
		return 0, err
	}
	context.AfterFunc(ctx, streams.Close)

	// The streams of a container that has just exited would wait for its next start.
	if s.hasAttached() {
		if state, err := s.inspect(api, id); err != nil || hasExited(state) {
			return 0, errBroken
		}
	}

	s.markAttached()
	go sendInput(ctx, &streams.HijackedResponse, input)
	if s.command.TTY {
		_, err = io.Copy(s.cli.Out(), streams.Reader)
	} else {
		_, err = stdcopy.StdCopy(s.cli.Out(), s.cli.Err(), streams.Reader)
	}
	if err != nil {
		return 0, err
	}

	select {
	case result := <-exit.Result:
		if result.Error != nil {
			return 0, errBroken
		}
		return int(result.StatusCode), nil
	case err := <-exit.Error:
		return 0, err
	case <-time.After(maxExitDelay):
		return 0, errBroken
	}
}

// readChunks returns what it reads from r, and closes the channel at the end. A read of standard input cannot be
// interrupted, so one reader serves all attachments.
func readChunks(ctx context.Context, r io.Reader) <-chan []byte {
	chunks := make(chan []byte)
	go func() {
		defer close(chunks)
		for err := error(nil); err == nil && ctx.Err() == nil; {
			var n int
			buf := make([]byte, 32<<10)
			n, err = r.Read(buf)
			select {
			case chunks <- buf[:n]:
			case <-ctx.Done():
			}
		}
	}()
	return chunks
}

func sendInput(ctx context.Context, to *client.HijackedResponse, input <-chan []byte) {
	for {
		select {
		case chunk, ok := <-input:
			if !ok {
				_ = to.CloseWrite() // the reader of the output notices a broken connection
				return
			}
			if _, err := to.Conn.Write(chunk); err != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}
