package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

var errStopRequested = errors.New("the task is not wanted any more")

// runner is one task's life on the node, in one goroutine. Fields below status belong to that goroutine.
type runner struct {
	agent *Agent
	id    string
	log   *slog.Logger

	mu         sync.Mutex // guards what follows
	task       *cluster.Task
	version    uint64                  // of the frame that brought the task
	deleted    bool                    // the task's record is gone
	reassigned *cluster.Task           // the task after it was gone
	cancelTask context.CancelCauseFunc // ends what brings the task up; nil if nothing does
	changed    chan struct{}           // closed at every change of the above
	status     swarm.TaskStatus        // the newest

	containerID string // ID; "" while there is none
}

func newRunner(a *Agent, t *cluster.Task, version uint64, containerID string) *runner {
	return &runner{
		agent:       a,
		id:          t.ID,
		log:         a.log.With("task", t.ID, "service", t.ServiceName),
		task:        t,
		version:     version,
		status:      t.Status,
		containerID: containerID,
		changed:     make(chan struct{}),
	}
}

// updateTask takes a newer record of the task. It is false if the task is being removed.
func (r *runner) updateTask(t *cluster.Task, version uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.deleted {
		r.reassigned = t
		r.version = version
		return false
	}

	r.task = t
	r.wakeLocked()
	return true
}

// markDeleted tells that the task's record is gone.
func (r *runner) markDeleted() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.deleted = true
	r.reassigned = nil
	r.wakeLocked()
}

func (r *runner) wakeLocked() {
	if r.cancelTask != nil && !r.shouldRunLocked() {
		r.cancelTask(errStopRequested)
	}

	close(r.changed)
	r.changed = make(chan struct{})
}

// shouldRunLocked says whether the container is to run: a task that nodes may still send connections goes on for a moment.
func (r *runner) shouldRunLocked() bool { return !r.deleted && (r.task.WantsToRun() || r.task.Held()) }

// reassignedTask is the task that came back after it was gone.
func (r *runner) reassignedTask() (*cluster.Task, uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reassigned, r.version
}

// watchTask is the task as it is wanted now, and a channel that is closed when that changes.
func (r *runner) watchTask() (t *cluster.Task, deleted bool, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.task, r.deleted, r.changed
}

func (r *runner) state() swarm.TaskState {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status.State
}

// resendStatus reports the status again if the swarm knows another one.
func (r *runner) resendStatus(known swarm.TaskStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.status.State != known.State || !r.status.Timestamp.Equal(known.Timestamp) {
		r.agent.outbox.put(r.id, r.status)
	}
}

// report sets the status. A state never goes back.
func (r *runner) report(state swarm.TaskState, message, errText string, c *swarm.ContainerStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if cluster.Before(state, r.status.State) || r.deleted {
		return
	}

	at := r.agent.clock.now()
	if !at.After(r.status.Timestamp) {
		at = r.status.Timestamp.Add(time.Nanosecond)
	}

	if c == nil {
		c = r.status.ContainerStatus
	}

	ports := r.status.PortStatus
	if cluster.Terminal(state) {
		ports = swarm.PortStatus{} // the node has them back
	}

	r.status = swarm.TaskStatus{
		Timestamp:       at,
		State:           state,
		Message:         oneLine(message),
		Err:             oneLine(errText),
		ContainerStatus: c,
		PortStatus:      ports,
	}
	r.agent.outbox.put(r.id, r.status)
	r.log.Debug("task state", "state", state, "error", errText)
}

// oneLine joins the lines of a text: `service ps` and its like show a status as a cell of a table.
func oneLine(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		line = strings.Join(strings.Fields(line), " ")
		if line != "" {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "; ")
}

// recordPorts notes the ports of the node that the next report is to name.
func (r *runner) recordPorts(info *container.InspectResponse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.PortStatus = portStatus(r.task, info)
}

// run lives the task's life until its record is gone and nothing is left of it, or ctx ends: then everything stays.
func (r *runner) run(ctx context.Context) {
	if !cluster.Terminal(r.state()) {
		taskCtx, stop := context.WithCancelCause(ctx)
		r.mu.Lock()
		r.cancelTask = stop
		if !r.shouldRunLocked() {
			stop(errStopRequested)
		}
		r.mu.Unlock()

		err := r.execute(ctx, taskCtx)

		r.mu.Lock()
		r.cancelTask = nil
		r.mu.Unlock()
		stop(nil)

		if ctx.Err() != nil {
			return
		}

		if err != nil && !errors.Is(err, errStopRequested) {
			r.reportFailure(err)
		}
	}

	if !r.shutDown(ctx) {
		return
	}

	for {
		_, deleted, changed := r.watchTask()
		if deleted {
			break
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}

	r.agent.outbox.drop(r.id)
	r.removeContainer(ctx)
}

// reportFailure reports why the task ended: rejected if it never began to start, else failed, as in Docker.
func (r *runner) reportFailure(err error) {
	state := swarm.TaskStateRejected
	if !cluster.Before(r.state(), swarm.TaskStateStarting) {
		state = swarm.TaskStateFailed
	}

	var exit *exitError
	var c *swarm.ContainerStatus
	if errors.As(err, &exit) {
		c = &swarm.ContainerStatus{ContainerID: r.containerID, ExitCode: exit.code}
	}

	var cause *causeError
	message := r.message()
	if errors.As(err, &cause) {
		message += ": " + cause.cause.Error()
	}

	r.log.Info("task ended", "state", state, "error", err)
	r.report(state, message, err.Error(), c)
}

func (r *runner) message() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status.Message
}

// exitError is a container that ended with an exit code other than 0, or had to.
type exitError struct {
	code   int
	reason string
}

func (e *exitError) Error() string {
	if e.code == 0 {
		return "task: " + e.reason
	}

	s := fmt.Sprintf("task: non-zero exit (%d)", e.code)
	if e.reason != "" {
		s += ": " + e.reason
	}

	return s
}

// causeError has Docker's words as its text and keeps what lies behind them.
type causeError struct {
	text  string
	cause error
}

func (e *causeError) Error() string { return e.text }
func (e *causeError) Unwrap() error { return e.cause }
