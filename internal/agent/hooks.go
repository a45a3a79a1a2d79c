package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

const (
	// postStartTimeout limits all post_start hooks of a task together.
	postStartTimeout = 10 * time.Minute
	// minSignalGrace is what a container has between its stop signal and its kill, if pre_stop took the grace period.
	minSignalGrace = 2 * time.Second
	// hookOutputLimit is how many bytes of a hook's output are kept, from its end, for the task's status.
	hookOutputLimit = 200
	// postStartMessage is the status message of a task whose post_start hooks have not ended.
	postStartMessage = "running post_start"
)

// errExitedInHook means that the container exited before its post_start hooks had ended.
var errExitedInHook = errors.New("the container exited during post_start")

// runPostStart runs the task's post_start hooks, unless its status shows that they have ended. An agent that restarts
// in the middle of them runs them all again. If one fails, it stops the container.
func (r *runner) runPostStart(ctx, taskCtx context.Context, info *container.InspectResponse) error {
	hooks := cluster.HooksOf(&r.currentTask().Spec, cluster.LabelPostStart)
	if len(hooks) == 0 || r.isPastPostStart() {
		return nil
	}

	r.report(swarm.TaskStateStarting, postStartMessage, "", runningStatus(info))
	err := r.runHooks(taskCtx, "post_start", hooks, postStartTimeout)
	if cause := context.Cause(taskCtx); cause != nil {
		return cause
	}
	if err == nil {
		r.report(swarm.TaskStateStarting, "starting", "", nil)
		return nil
	}

	if now, inspectErr := r.inspectContainer(ctx); inspectErr == nil && !now.State.Running {
		return errExitedInHook
	}

	// The task fails only after its container has exited, so that the replacement finds its ports and volumes free.
	r.stopContainer(ctx, r.gracePeriod())
	return err
}

// isPastPostStart reports whether the task's status was reported after its post_start hooks. Before them, it has no
// process ID.
func (r *runner) isPastPostStart() bool {
	c := r.containerStatus()
	return r.state() == swarm.TaskStateRunning || c != nil && c.PID != 0 && r.message() != postStartMessage
}

// runPreStop runs the pre_stop hooks of a task that was told to stop while it ran. It returns what is left of the grace
// period for the stop signal, and the failure of a hook, which does not prevent the stop.
func (r *runner) runPreStop(ctx context.Context) (grace *time.Duration, failure string) {
	grace = r.gracePeriod()
	hooks := cluster.HooksOf(&r.currentTask().Spec, cluster.LabelPreStop)
	if len(hooks) == 0 || cluster.Terminal(r.state()) || !r.isPastPostStart() {
		return grace, ""
	}
	if info, err := r.inspectContainer(ctx); err != nil || !info.State.Running {
		return grace, ""
	}

	began := time.Now()
	if err := r.runHooks(ctx, "pre_stop", hooks, *grace); err != nil && ctx.Err() == nil {
		r.log.Warn("a hook failed", "error", err)
		failure = err.Error()
	}

	return new(max(*grace-time.Since(began), min(*grace, minSignalGrace))), failure
}

// runHooks runs hooks in the task's container, in order, until one fails. kind names them in the error.
func (r *runner) runHooks(ctx context.Context, kind string, hooks []cluster.Hook, timeout time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("it did not end within %s", timeout))
	defer cancel()

	for _, h := range hooks {
		err := r.runHook(ctx, h)
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		if err != nil {
			// Viewers and alerts get this error, and the arguments may hold a password.
			program, _, hasArguments := strings.Cut(h.String(), " ")
			if hasArguments {
				program += " …"
			}
			return fmt.Errorf("%s %s failed: %w", kind, program, err)
		}
	}

	return nil
}

func (r *runner) runHook(ctx context.Context, h cluster.Hook) error {
	execs := r.agent.cfg.Engine
	id, err := execs.CreateExec(ctx, r.containerID, container.ExecCreateRequest{
		Cmd:          h.Command,
		User:         h.User,
		WorkingDir:   h.WorkingDir,
		Env:          h.Environment,
		Privileged:   h.Privileged,
		AttachStdout: true,
		AttachStderr: true,
	})
	if err != nil {
		return err
	}

	output := &outputTail{}
	open := func() (engine.Streams, error) { return engine.Streams{Stdout: output, Stderr: output}, nil }
	if err := execs.StartExec(ctx, id, engine.ExecStart{Open: open}); err != nil {
		return err
	}

	result, err := execs.InspectExec(ctx, id)
	switch {
	case err != nil:
		return err
	case result.Running || result.ExitCode == nil:
		return errors.New("it has not ended")
	case *result.ExitCode == 0:
		return nil
	case output.lastLine() == "":
		return fmt.Errorf("exit %d", *result.ExitCode)
	}

	return fmt.Errorf("exit %d: %s", *result.ExitCode, output.lastLine())
}

// outputTail keeps the end of what is written to it. It is safe for concurrent use.
type outputTail struct {
	mu   sync.Mutex
	tail []byte
}

func (o *outputTail) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	o.tail = append(o.tail, p...)
	o.tail = o.tail[max(0, len(o.tail)-hookOutputLimit):]
	return len(p), nil
}

// lastLine returns the last line, fit for a terminal.
func (o *outputTail) lastLine() string {
	o.mu.Lock()
	defer o.mu.Unlock()

	text := strings.TrimSpace(strings.ToValidUTF8(string(o.tail), ""))
	return cluster.AlertText(text[strings.LastIndexByte(text, '\n')+1:])
}
