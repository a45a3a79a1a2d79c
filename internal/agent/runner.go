package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

// errStopRequested is the cause with which a task's context is canceled when the task should stop.
var errStopRequested = errors.New("the task was asked to stop")

// runner manages one task on this node, from its assignment to the removal of its container.
type runner struct {
	agent *Agent
	id    string
	log   *slog.Logger

	client *commandClient // nil unless the task is a one-off command

	mu         sync.Mutex // guards the fields down to status
	task       *cluster.Task
	version    uint64                  // version of the frame that assigned the task
	deleted    bool                    // the task's record was deleted
	reassigned *cluster.Task           // set if the task was assigned again after that
	cancelTask context.CancelCauseFunc // interrupts execute; nil outside of it
	changed    chan struct{}           // closed and replaced when task or deleted changes
	exposed    uint16                  // see [cluster.Task.ExposedPort]
	started    bool                    // the container may have been started since tendEndedTask last looked
	parked     bool                    // the task has ended, and the runner has no goroutine
	diagnosis  diagnosis
	readyAt    time.Time        // when this daemon has reported the task as running, by the machine's clock
	status     swarm.TaskStatus // the latest status

	containerID string // empty if there is no container; written only by the goroutine of run
	pullErr     error  // why the image could not be pulled; written before the container is created

	// These two are used only by the goroutine of run.
	wasFoundExited bool // the container had exited before this daemon found it
	hasTakenFiles  bool // the container has the files of an earlier one

	isRestarting atomic.Bool // a user is restarting the container

	ownConnections atomic.Uint64 // to the container, by which its routes were checked

	// These two are used by the goroutine of run while no monitor runs, and otherwise by the monitor.
	socketHistory socketHistory
	watchedMounts map[string]*watchedMount // by the mount's target

	hasStarted atomic.Bool   // this daemon has seen its container run
	stopped    chan struct{} // closed once the task has ended and its container has exited

	pauseChanged chan struct{} // has room for one signal; see notifyPaused
}

func newRunner(a *Agent, t *cluster.Task, version uint64, containerID string) *runner {
	log := slog.New(maskedHandler{a.log.Handler(), new(t.Spec), t.ServiceName, &a.files})
	return &runner{
		agent:       a,
		id:          t.ID,
		log:         log.With("task", t.ID, "service", t.ServiceName),
		client:      newCommandClient(t),
		task:        t,
		version:     version,
		status:      t.Status,
		diagnosis:   diagnosisOf(t),
		containerID: containerID,
		changed:     make(chan struct{}),
		stopped:     make(chan struct{}),

		pauseChanged: make(chan struct{}, 1),
	}
}

// updateTask passes a newer record of the task to the runner. If the task is already being removed, it saves the
// record for the next runner and returns false.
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

// markDeleted notifies the runner that the task's record was deleted. The runner removes the container and exits.
func (r *runner) markDeleted() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.deleted = true
	r.reassigned = nil
	r.wakeLocked()
	r.unparkLocked()
}

// wakeLocked signals a change to the runner's goroutine, and interrupts it if the task should stop.
func (r *runner) wakeLocked() {
	if r.cancelTask != nil && !r.shouldRunLocked() {
		r.cancelTask(errStopRequested)
	}

	close(r.changed)
	r.changed = make(chan struct{})
}

// shouldRunLocked reports whether the container should keep running. A task that is being shut down keeps running
// while other nodes may still route connections to it.
func (r *runner) shouldRunLocked() bool {
	return !r.deleted && (r.task.WantsToRun() || r.task.Draining())
}

// reassignedTask returns the task and its frame's version if it was assigned again after its deletion. Otherwise the
// task is nil.
func (r *runner) reassignedTask() (*cluster.Task, uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reassigned, r.version
}

// watchTask returns the task's latest record, whether it was deleted, and a channel that is closed when either
// changes.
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

// resendStatus queues the status again if it differs from the one that the manager knows.
func (r *runner) resendStatus(known swarm.TaskStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.status.State != known.State || !r.status.Timestamp.Equal(known.Timestamp) {
		r.queueStatusLocked()
	}
}

// report updates the task's status and queues it for the manager. If c is nil, the container status is kept. It does
// nothing if the state would move backwards or the task was deleted.
func (r *runner) report(state swarm.TaskState, message, errText string, c *swarm.ContainerStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if cluster.StateBefore(state, r.status.State) || r.deleted {
		return
	}

	// Managers accept an update within the same state only if its timestamp is later.
	at := r.agent.clock.now()
	if !at.After(r.status.Timestamp) {
		at = r.status.Timestamp.Add(time.Nanosecond)
	}

	if c == nil {
		c = r.status.ContainerStatus
	}

	ports := r.status.PortStatus
	if cluster.Terminal(state) {
		ports = swarm.PortStatus{} // the host ports have been released
		r.diagnosis.stop = ""
		if isPause(r.diagnosis.finding) {
			r.diagnosis.finding = nil
		}
	}

	if state == swarm.TaskStateRunning && r.status.State != state {
		r.readyAt = time.Now()

		// These said why the task was not ready.
		if !isPause(r.diagnosis.finding) {
			r.diagnosis.finding = nil
		}
		clearIdleness(&r.diagnosis.startup)
	}

	r.status = swarm.TaskStatus{
		Timestamp:       at,
		State:           state,
		Message:         oneLine(message),
		Err:             oneLine(errText),
		ContainerStatus: c,
		PortStatus:      ports,
	}
	r.queueStatusLocked()
	r.log.Debug("task state", "state", state, "error", errText)
}

func (r *runner) statusMessageLocked() protocol.TaskStatus {
	return protocol.TaskStatus{
		TaskID:      r.id,
		Status:      r.status,
		ExposedPort: r.exposed,
		Finding:     r.diagnosis.finding,
		Sockets:     r.diagnosis.sockets,
		Rechecked:   r.diagnosis.rechecked,
		Startup:     r.diagnosis.startup,
		Writes:      r.diagnosis.writes,
		Warnings:    r.diagnosis.warnings,
		Stop:        r.diagnosis.stop,
		Baseline:    r.diagnosis.baseline,
	}
}

func (r *runner) queueStatusLocked() {
	calls := r.agent.limiter.countCalls()
	if r.task.DesiredState == swarm.TaskStateRemove {
		calls = int(r.agent.stoppingTasks.Load())
	}

	isBusy := calls > 1 // one may be the task's own
	delay := min(minStatusDelay+time.Duration(calls)*statusDelayPerCall, maxStatusDelay)

	// Managers spare a task that is meant to end, such as a migration, once they know that it has started.
	policy := r.task.Spec.RestartPolicy
	endless := policy == nil || policy.Condition == "" || policy.Condition == swarm.RestartPolicyConditionAny
	if r.client != nil || isUrgent(r.status.State, r.task.DesiredState, isBusy && endless) {
		delay = 0
	}

	r.agent.outbox.put(r.statusMessageLocked(), delay)
}

// isUrgent reports whether the managers need a state at once. busy is true while the engine works on other tasks.
func isUrgent(state, desired swarm.TaskState, busy bool) bool {
	switch state {
	case swarm.TaskStateAccepted, swarm.TaskStatePreparing:
		return false
	case swarm.TaskStateReady: // if the task is due, "starting" follows
		return desired == swarm.TaskStateReady
	case swarm.TaskStateStarting, swarm.TaskStateRunning: // the statuses of other tasks follow
		return !busy
	case swarm.TaskStateShutdown: // a task that is being removed has no successor that waits for it
		return !busy || desired != swarm.TaskStateRemove
	}

	return true
}

// oneLine collapses text into a single line, because commands like `service ps` show a status in a table cell.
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

// recordPorts saves the container's ports for the next report.
func (r *runner) recordPorts(info *container.InspectResponse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status.PortStatus = portStatus(r.task, info)
	r.exposed = exposedPort(info.Config)
}

// run executes the task and stops its container. If ctx is done first, it returns false and leaves the container as it
// is.
func (r *runner) run(ctx context.Context) (hasStopped bool) {
	r.reportStopPhase("") // a restart that the previous daemon has begun would keep all connections from the task

	if !cluster.Terminal(r.state()) {
		taskCtx, stop := context.WithCancelCause(ctx)
		r.mu.Lock()
		r.cancelTask = stop
		if !r.shouldRunLocked() {
			stop(errStopRequested)
		}
		r.mu.Unlock()

		err := r.executeForClient(ctx, taskCtx)

		r.mu.Lock()
		r.cancelTask = nil
		r.mu.Unlock()
		stop(nil)

		if ctx.Err() != nil {
			return false
		}

		if err != nil && !errors.Is(err, errStopRequested) {
			r.reportFinding(r.explainFailure(ctx, err))
			r.reportFailure(err)
		}
	}

	r.agent.stoppingTasks.Add(1)
	hasStopped = r.shutDown(ctx)
	r.agent.stoppingTasks.Add(-1)
	if hasStopped {
		close(r.stopped)
	}
	return hasStopped
}

// tendEndedTask keeps the container stopped, with its logs, until the task's record is deleted, and then removes it.
// A node has several ended tasks for each replica, so it does not wait: it parks the runner, and unparkLocked calls it
// again. Only one call runs at a time, which counts as the goroutine of run.
func (r *runner) tendEndedTask(ctx context.Context) {
	for ctx.Err() == nil {
		r.mu.Lock()
		deleted, started := r.deleted, r.started
		r.started = false
		r.parked = !deleted && !started
		r.mu.Unlock()

		switch {
		case deleted:
			r.agent.outbox.drop(r.id)
			r.keepAnonymousData(ctx)
			r.removeContainer(ctx)
			r.agent.handleRunnerExit(r)
			return
		case started:
			r.killRestartedContainer(ctx)
		default:
			return
		}
	}
}

// unparkLocked gives a parked runner a goroutine again.
func (r *runner) unparkLocked() {
	if r.parked {
		r.parked = false
		r.agent.runnerGroup.Go(func() { r.tendEndedTask(r.agent.runCtx) })
	}
}

// reportFailure reports err as the task's final status. As in Docker, the state is rejected if the task never reached
// starting, and failed otherwise.
func (r *runner) reportFailure(err error) {
	state := swarm.TaskStateRejected
	if !cluster.StateBefore(r.state(), swarm.TaskStateStarting) {
		state = swarm.TaskStateFailed
	}

	var exit *exitError
	var c *swarm.ContainerStatus
	message := r.message()
	if errors.As(err, &exit) {
		c = &swarm.ContainerStatus{ContainerID: r.containerID, ExitCode: exit.code}
		if r.wasFoundExited {
			message = cluster.TaskUnwatchedMessage
		}
	}

	r.log.Info("task ended", "state", state, "error", err)
	r.report(state, message, err.Error(), c)
}

func (r *runner) message() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status.Message
}

// exitError describes a container that exited with a non-zero code or was stopped by its monitor.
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
