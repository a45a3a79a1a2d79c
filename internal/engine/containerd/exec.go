package containerd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/engine/ledger"
)

// CreateExec implements engine.Execs.
func (e *Engine) CreateExec(_ context.Context, name string, r container.ExecCreateRequest) (string, error) {
	if c, err := e.ledger.Find(name); err == nil && c.Running() && r.User != "" {
		// The start reports other errors, such as an exit of the container.
		if err := ocispec.CheckExecUser(c, r.User); errdefs.IsInvalidArgument(err) {
			return "", err
		}
	}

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

// resizeTimeout is how long a resize waits for the exec to start, since clients send it right after the start
// request. The value is Docker's.
const resizeTimeout = 10 * time.Second

// ResizeExec implements engine.Execs.
func (e *Engine) ResizeExec(ctx context.Context, id string, height, width uint) error {
	ex, err := e.execs.Find(id)
	if err != nil {
		return err
	}

	select {
	case <-ex.Ready():
	case <-time.After(resizeTimeout):
		return errors.New("timeout waiting for exec session ready")
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	if ex.Finished() {
		return ledger.Errorf(errdefs.ErrConflict, "exec command %s is not running", id)
	}

	return e.conflictIfExited(ex.Container, e.resizeTerminal(ctx, ex.Container.ID, ex.ID, height, width))
}

// Resize implements engine.Attachments.
func (e *Engine) Resize(ctx context.Context, name string, height, width uint) error {
	c, err := e.ledger.Find(name)
	if err != nil {
		return err
	}
	if !c.Running() {
		return ledger.Errorf(errdefs.ErrConflict, "container %s is not running", c.ID)
	}
	return e.conflictIfExited(c, e.resizeTerminal(ctx, c.ID, "", height, width))
}

func (e *Engine) resizeTerminal(ctx context.Context, id, execID string, height, width uint) error {
	if height > 0xffff || width > 0xffff {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "invalid terminal size: %d rows and %d columns", height, width)
	}

	if err := e.tasks.Resize(e.withNamespace(ctx), id, execID, height, width); err != nil {
		return fmt.Errorf("resize the terminal of container %s: %w", id[:12], err)
	}

	return nil
}

// StartExec implements engine.Execs.
func (e *Engine) StartExec(ctx context.Context, id string, o engine.ExecStart) error {
	ex, err := e.execs.Claim(e.ledger, id)
	if err != nil {
		return err
	}

	streams, err := ex.Open(e.ledger, o)
	if err != nil {
		return err
	}

	// The command keeps running if the caller cancels or disconnects.
	runCtx := e.withNamespace(e.runCtx)
	p, err := e.launchExec(runCtx, ex, execLaunch{streams: streams, consoleSize: o.ConsoleSize})
	if err != nil {
		err = e.conflictIfExited(ex.Container, execError(ex, err))
		ex.MarkFailed(execExitCode(err))
		return err
	}

	exited := make(chan struct{})
	go func() {
		defer close(exited)
		e.watchExec(runCtx, ex, p)
	}()

	if o.Detach {
		return nil
	}

	inputDone := make(chan error, 1)
	if streams.Stdin != nil {
		go func() { inputDone <- p.copyInput(streams.Stdin, ex.Keys, func() { e.closeStdin(runCtx, ex) }) }()
	}

	select {
	case <-exited:
		return nil
	case err := <-inputDone:
		if errors.Is(err, errStdinClosed) {
			select {
			case <-exited:
			case <-ctx.Done():
				p.detachClient()
				return context.Cause(ctx)
			}

			return nil
		}

		p.detachClient()
		if err == nil {
			e.ledger.Report(ex.Container, "exec_detach", map[string]string{"execID": ex.ID})
		}

		return nil
	case <-ctx.Done():
		p.detachClient()
		return context.Cause(ctx)
	}
}

func (e *Engine) closeStdin(ctx context.Context, ex *ledger.Exec) {
	// This fails if the command has exited, and then stdin is closed anyway.
	_ = e.tasks.CloseStdin(ctx, ex.Container.ID, ex.ID)
}

// execLaunch holds what an exec is connected to.
type execLaunch struct {
	streams     engine.Streams
	mergeOutput bool // stderr goes to streams.Stdout
	consoleSize *[2]uint
	// mainProcess, if set, keeps the container's main process from one launch to the next.
	mainProcess *atomic.Pointer[specs.Process]
}

// launchExec starts the command with its standard streams connected to FIFOs.
func (e *Engine) launchExec(ctx context.Context, ex *ledger.Exec, o execLaunch) (_ *execPipes, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	c := ex.Container
	main, err := e.readMainProcess(ctx, c.ID, o.mainProcess)
	if err != nil {
		return nil, err
	}

	proc, err := ocispec.ExecProcess(main, c, &ex.Request)
	if err != nil {
		return nil, err
	}
	if err := ocispec.CheckHiddenCommand(c.State.Pid, proc); err != nil {
		return nil, fmt.Errorf("OCI runtime exec failed: exec failed: %w", err)
	}

	if size := o.consoleSize; size != nil && ex.Request.Tty {
		proc.ConsoleSize = &specs.Box{Height: size[0], Width: size[1]}
	}

	spec, err := typeurl.MarshalAnyToProto(proc)
	if err != nil {
		return nil, err
	}

	dir := filepath.Join(e.cfg.execsDir(), ex.ID)
	p, err := openPipes(dir, ex.Request.Tty, o.mergeOutput, o.streams)
	if err != nil {
		return nil, fmt.Errorf("streams of exec %s: %w", ex.ID, err)
	}
	defer func() {
		if err != nil {
			p.close()
		}
	}()

	req := &taskapi.ExecProcessRequest{
		ID:       c.ID,
		ExecID:   ex.ID,
		Terminal: ex.Request.Tty,
		Spec:     spec,
		Stdin:    p.paths["stdin"],
		Stdout:   p.paths["stdout"],
		Stderr:   p.paths["stderr"],
	}
	if err := e.tasks.CreateExec(ctx, req); err != nil {
		return nil, err
	}

	pid, err := e.tasks.Start(ctx, c.ID, ex.ID)
	if err != nil {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()

		// The process may not exist.
		_ = e.tasks.DeleteExec(cleanupCtx, c.ID, ex.ID)
		return nil, err
	}

	p.closeWriters()
	ex.MarkStarted(pid)
	return p, nil
}

// watchExec waits for the command to exit, drains its output and deletes the process. The order matters: containerd
// closes the streams of a process when it deletes it.
func (e *Engine) watchExec(ctx context.Context, ex *ledger.Exec, p *execPipes) {
	code := exitUnknown
	status, err := e.tasks.Wait(ctx, ex.Container.ID, ex.ID)
	if err == nil {
		code = status
	} else if c, findErr := e.ledger.Find(ex.Container.ID); findErr != nil || !c.Running() {
		code = 137 // 128 + SIGKILL: killed with its container
	}

	if ctx.Err() != nil { // the daemon is stopping; the command keeps running
		p.detachClient()
		p.close()
		return
	}

	p.drain()
	ex.MarkExited(e.ledger, code, map[string]string{"exitCode": strconv.Itoa(code)})
	p.close()

	cleanupCtx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	go func() {
		defer cancel()
		err := e.tasks.DeleteExec(cleanupCtx, ex.Container.ID, ex.ID)
		if err != nil && !errdefs.IsNotFound(err) {
			e.cfg.Log.Debug("cannot clean up after a command",
				"container", ex.Container.ID, "exec", ex.ID, "error", err)
		}
	}()
}

// readMainProcess returns the process with which a container was started. cache may be nil.
func (e *Engine) readMainProcess(
	ctx context.Context,
	id string,
	cache *atomic.Pointer[specs.Process],
) (*specs.Process, error) {
	if cache != nil && cache.Load() != nil {
		return cache.Load(), nil
	}

	rec, err := e.containers.Get(ctx, id)
	if err != nil {
		return nil, err
	}

	var spec specs.Spec
	if err := typeurl.UnmarshalTo(rec.Spec, &spec); err != nil {
		return nil, err
	}

	if cache != nil {
		cache.Store(spec.Process)
	}
	return spec.Process, nil
}

// execError trims the error of a failed exec to runc's message, as Docker reports it.
func execError(ex *ledger.Exec, err error) error {
	text := crun.RewordExecError(err.Error(), ex.Request.Cmd[0])
	at := strings.Index(text, "OCI runtime exec failed")
	if at < 0 {
		return err
	}

	text = strings.TrimSuffix(strings.TrimSpace(text[at:]), ": unknown") + ": unknown"
	class := error(errdefs.ErrInternal)
	if code := exitCodeForError(text); code == 126 || code == 127 {
		class = errdefs.ErrInvalidArgument
	}

	return ledger.Errorf(class, "%s", text)
}

// execExitCode returns the exit code of an exec that failed to start. It is 126 unless the error comes from runc.
func execExitCode(err error) int {
	if !strings.Contains(err.Error(), "OCI runtime exec failed") {
		return 126
	}
	return exitCodeForError(err.Error())
}
