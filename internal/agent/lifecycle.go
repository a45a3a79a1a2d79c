package agent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	listTimeout    = 30 * time.Second
	inspectTimeout = 30 * time.Second
	// engineCallTimeout bounds one create, start or remove call, not counting the wait for the limiter. A loaded
	// machine needs several seconds.
	engineCallTimeout = 2 * time.Minute
	// shutdownGrace is how long a create or start call may outlast the agent. An interrupted start fails its task, but
	// a long wait would get the node marked down.
	shutdownGrace = 2 * time.Second
	// killTimeout is how long the engine gets to kill a container after its grace period.
	killTimeout = time.Minute
	// minEngineBackoff and maxEngineBackoff bound the delay between retries of an engine call.
	minEngineBackoff = 200 * time.Millisecond
	maxEngineBackoff = 10 * time.Second
	// maxStartAttempts is how often a container is created and started before its task fails.
	maxStartAttempts = 3
)

// execute starts or adopts the task's container and waits for it to exit. It returns nil if it has reported the end,
// errStopRequested if the task should stop, and otherwise the reason it failed.
//
// The steps in this file take two contexts. ctx is canceled when the agent shuts down; taskCtx is also canceled when
// the task should stop. Waits use taskCtx, but create and start calls use ctx, so that a stop request never
// interrupts one halfway.
func (r *runner) execute(ctx, taskCtx context.Context) error {
	if err := context.Cause(taskCtx); err != nil {
		return err
	}

	taskState := r.state()
	if r.containerID == "" && !cluster.StateBefore(taskState, swarm.TaskStateStarting) {
		// The task was started earlier and its container has disappeared. A task must never start twice.
		id := taskName(r.currentTask())
		if c := r.containerStatus(); c != nil && c.ContainerID != "" {
			id = c.ContainerID
		}

		return errdefs.ErrNotFound.WithMessage("No such container: " + id)
	}

	containerState := container.StateCreated
	if r.containerID != "" {
		info, err := r.inspectContainer(ctx)
		if err != nil {
			return err
		}

		containerState = info.State.Status
		if info.State.Running && (taskState != swarm.TaskStateRunning || !r.alreadyReported(info)) {
			if err := r.finishStart(ctx, taskCtx, info); err != nil {
				return err
			}
		}
	}

	if containerState == container.StateCreated {
		isAdopted := r.containerID != ""
		if err := r.prepareAndStart(ctx, taskCtx); err != nil {
			// A reboot takes the secrets of a prepared container, and the namespaces that it was to join.
			if isAdopted && taskCtx.Err() == nil && !r.mayHaveRun(ctx) && r.wasCreatedBeforeBoot(ctx) {
				return r.endWithMachine(0)
			}
			return err
		}
	}

	r.wasFoundExited = containerState == container.StateExited
	return r.waitForExitWithDonors(ctx, taskCtx)
}

func (r *runner) currentTask() *cluster.Task {
	t, _, _ := r.watchTask()
	return t
}

func (r *runner) containerStatus() *swarm.ContainerStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status.ContainerStatus
}

// alreadyReported reports whether the task's status has this container's ID and PID.
func (r *runner) alreadyReported(info *container.InspectResponse) bool {
	known := r.containerStatus()
	return known != nil && *known == *runningStatus(info)
}

func runningStatus(info *container.InspectResponse) *swarm.ContainerStatus {
	return &swarm.ContainerStatus{ContainerID: info.ID, PID: info.State.Pid}
}

// prepareAndStart creates the container if necessary and starts it when the task is due.
func (r *runner) prepareAndStart(ctx, taskCtx context.Context) error {
	t := r.currentTask()
	r.report(swarm.TaskStateAccepted, "accepted", "", nil)
	r.report(swarm.TaskStatePreparing, "preparing", "", nil)

	if r.containerID != "" {
		return r.startWhenDue(ctx, taskCtx)
	}

	if err := r.checkDiskForHandover(); err != nil {
		return err
	}

	reportWaiting := func(reason string) { r.report(swarm.TaskStatePreparing, "preparing", reason, nil) }
	if err := r.agent.files.waitForFiles(taskCtx, t, reportWaiting); err != nil {
		return err
	}

	spec, err := r.agent.files.expandedSpec(t, r.agent.cfg.NodeID)
	if err != nil {
		return err
	}

	addNetworks(t, &spec, r.agent.currentOverlays())
	fitToClient(t, &spec)

	previous, err := r.findPreviousContainer(taskCtx)
	if err != nil {
		return err
	}

	spec.Config.Image, err = r.chooseImage(taskCtx, previous)
	if err != nil {
		return imageError{err}
	}
	if err := r.waitForMountedImages(taskCtx, t); err != nil {
		return err
	}
	if err := r.waitForVolumes(taskCtx); err != nil {
		return err
	}
	if err := r.prepareSlotVolumes(taskCtx, t, &spec); err != nil {
		return err
	}
	if err := r.claimVolumes(taskCtx, t, spec.HostConfig.Mounts); err != nil {
		return err
	}
	if err := r.joinDonors(taskCtx, t, &spec); err != nil {
		return err
	}

	if t.Resumes && previous != nil {
		inheritAnonymousVolumes(&spec, previous)
	}
	return r.createAndStart(ctx, taskCtx, spec)
}

// createAndStart creates the container and starts it when the task is due. After an error that may be transient, it
// tries again with a new container, because a failed start discards the container's secrets.
func (r *runner) createAndStart(ctx, taskCtx context.Context, spec engine.Spec) error {
	for attempt := 1; ; attempt++ {
		err := r.createContainer(ctx, taskCtx, spec)
		if err == nil {
			err = r.startWhenDue(ctx, taskCtx)
		}

		if err == nil || taskCtx.Err() != nil || attempt == maxStartAttempts || isPermanent(err) || r.mayHaveRun(ctx) {
			return err
		}

		if returnErr := r.returnFiles(ctx); returnErr != nil {
			return errors.Join(err, returnErr)
		}

		r.log.Warn("cannot start the task; trying again", "error", err)
		r.removeContainer(ctx)
		r.containerID = ""
		if err := wait.Sleep(taskCtx, time.Duration(attempt)*minEngineBackoff); err != nil {
			return err
		}
	}
}

// isPermanent reports whether the engine blames the request, so that repeating it cannot help.
func isPermanent(err error) bool {
	return errdefs.IsInvalidArgument(err) || errdefs.IsNotFound(err) ||
		errdefs.IsNotImplemented(err) || errdefs.IsPermissionDenied(err)
}

// mayHaveRun reports whether the container may have been started.
func (r *runner) mayHaveRun(ctx context.Context) bool {
	if r.containerID == "" {
		return false
	}

	info, err := r.inspectContainer(ctx)
	return err != nil || info.State.Status != container.StateCreated
}

// startWhenDue starts the container once the task is due and its predecessors have exited.
func (r *runner) startWhenDue(ctx, taskCtx context.Context) error {
	r.report(swarm.TaskStateReady, "prepared", "", &swarm.ContainerStatus{ContainerID: r.containerID})
	if err := r.waitForClient(taskCtx); err != nil {
		return err
	}
	if err := r.waitUntilDue(taskCtx); err != nil {
		return err
	}
	if err := r.waitForPredecessors(taskCtx); err != nil {
		return err
	}
	if err := r.waitForVolumes(taskCtx); err != nil {
		return err
	}
	if err := r.updateFolders(ctx, taskCtx); err != nil {
		return err
	}

	info, err := r.startContainer(ctx, taskCtx)
	if err != nil {
		return err
	}

	return r.finishStart(ctx, taskCtx, info)
}

// finishStart runs the hooks of a container that has been started, and reports it.
func (r *runner) finishStart(ctx, taskCtx context.Context, info *container.InspectResponse) error {
	wasReported := r.isPastPostStart()
	err := r.runPostStart(ctx, taskCtx, info)
	if errors.Is(err, errExitedInHook) {
		return nil // its exit explains more than the hook's
	}
	if err != nil {
		return err
	}

	if !wasReported {
		r.waitUntilListening(taskCtx, info)
	}
	r.reportStarted(info)
	return nil
}

// startContainer starts the container as soon as the limiter allows, and inspects it.
func (r *runner) startContainer(ctx, taskCtx context.Context) (*container.InspectResponse, error) {
	release, err := r.agent.limiter.acquire(taskCtx, r.currentTask().ServiceID, priorityUrgent)
	if err != nil {
		return nil, err
	}
	release = sync.OnceFunc(release)
	defer release()

	r.report(swarm.TaskStateStarting, "starting", "", &swarm.ContainerStatus{ContainerID: r.containerID})
	r.announceStart(ctx)
	r.markVolumes(ctx)

	var reported string
	start := func(ctx context.Context) error {
		if err := r.takeOverFiles(ctx); err != nil {
			return err
		}

		err := r.agent.cfg.Engine.Start(ctx, r.containerID)
		if errors.Is(err, engine.ErrUnmounted) && err.Error() != reported {
			release() // a share may be down for days, and must not hold up the node's other tasks
			reported = err.Error()
			r.report(swarm.TaskStateStarting, "starting", reported, nil)
		}
		return err
	}
	if err := r.retryWhileUnavailable(ctx, taskCtx, start); err != nil {
		return nil, err
	}

	return r.inspectContainer(ctx)
}

// reportStarted reports the task as running, or as starting if it has yet to pass its health check or to listen.
func (r *runner) reportStarted(info *container.InspectResponse) {
	r.recordPorts(info)

	awaitsHealth := info.State.Health != nil && info.State.Health.Status != container.Healthy
	isUnready := awaitsHealth || awaitsPorts(r.currentTask())
	if isUnready && cluster.StateBefore(r.state(), swarm.TaskStateRunning) {
		// Repeating an unchanged status would reset its timestamp.
		if r.state() != swarm.TaskStateStarting || !r.alreadyReported(info) {
			r.report(swarm.TaskStateStarting, "starting", "", runningStatus(info))
		}
		return
	}

	r.report(swarm.TaskStateRunning, r.startedMessage(), r.firewallWarning(), runningStatus(info))
}

// createContainer creates the container and sets r.containerID.
func (r *runner) createContainer(ctx, taskCtx context.Context, spec engine.Spec) error {
	release, err := r.agent.limiter.acquire(taskCtx, r.currentTask().ServiceID, priorityNormal)
	if err != nil {
		return err
	}
	defer release()

	err = r.retryWhileUnavailable(ctx, taskCtx, func(ctx context.Context) error {
		id, warnings, err := r.agent.cfg.Engine.Create(ctx, spec)
		for _, w := range warnings {
			r.log.Warn("container created with a warning", "warning", w)
		}
		r.noteWarnings(warnings)

		r.containerID = id
		return err
	})
	switch {
	case err == nil:
		return nil
	case errdefs.IsConflict(err) || errdefs.IsAlreadyExists(err):
		// An earlier attempt may have succeeded even though it returned an error. If so, adopt its container.
		info, inspectErr := r.inspectByName(ctx, spec.Name)
		if inspectErr == nil && info.Config.Labels[labelTaskID] == r.id {
			r.containerID = info.ID
			return nil
		}
	}

	return err
}

// retryWhileUnavailable calls op, retrying with backoff while the engine is unavailable. Each attempt has its own
// timeout, and none starts after taskCtx is canceled.
func (r *runner) retryWhileUnavailable(ctx, taskCtx context.Context, op func(context.Context) error) error {
	backoff := wait.NewBackoff(minEngineBackoff, maxEngineBackoff)
	for {
		if err := context.Cause(taskCtx); err != nil {
			return err
		}

		err := callEngine(ctx, op)
		if err == nil || !errdefs.IsUnavailable(err) {
			return err
		}

		pause := backoff.NextBackOff()
		r.log.Warn("the container engine is not available", "error", err, "again", pause)
		if err := wait.Sleep(taskCtx, pause); err != nil {
			return err
		}
	}
}

// callEngine calls op with a context that ends after engineCallTimeout, or shutdownGrace later than ctx.
func callEngine(ctx context.Context, op func(context.Context) error) error {
	ctx, release := wait.WithGrace(ctx, shutdownGrace)
	defer release()

	ctx, cancel := context.WithTimeout(ctx, engineCallTimeout)
	defer cancel()

	return op(ctx)
}

// waitUntilDue blocks until the task may start: its desired state has reached running, its start time has passed, and
// the network is ready.
func (r *runner) waitUntilDue(taskCtx context.Context) error {
	for {
		t, _, changed := r.watchTask()
		var timer <-chan time.Time
		delay := t.StartAt.Sub(r.agent.clock.now())
		switch {
		case cluster.StateBefore(t.DesiredState, swarm.TaskStateRunning): // wait for an update
		case delay > 0:
			timer = time.After(delay)
		default:
			return r.waitForNetwork(taskCtx, t.MeshAddr().IsValid())
		}

		select {
		case <-changed:
		case <-timer:
		case <-taskCtx.Done():
			return context.Cause(taskCtx)
		}
	}
}

// waitForNetwork blocks until the network state from the frame that assigned the task has been applied. If applying
// fails, only tasks on the routing mesh keep waiting.
func (r *runner) waitForNetwork(taskCtx context.Context, onMesh bool) error {
	r.mu.Lock()
	version := r.version
	r.mu.Unlock()

	reported := ""
	for {
		st, changed := r.agent.applier.watchStatus()
		if st.applied >= version || (st.err != nil && !onMesh) {
			return nil
		}

		if st.err != nil && st.err.Error() != reported {
			reported = st.err.Error()
			r.report(swarm.TaskStateReady, "prepared", "the network of the node is not ready: "+reported, nil)
		}

		select {
		case <-changed:
		case <-taskCtx.Done():
			return context.Cause(taskCtx)
		}
	}
}

// waitForExit waits for the container to exit, and monitors it in the meantime.
func (r *runner) waitForExit(ctx, taskCtx context.Context) error {
	r.hasStarted.Store(true)
	stopMonitor := r.startMonitor(taskCtx)
	defer stopMonitor()

	backoff := wait.NewBackoff(minEngineBackoff, maxEngineBackoff)
	for {
		ch, err := r.agent.cfg.Engine.Wait(taskCtx, r.containerID, container.WaitConditionNotRunning)
		if err == nil {
			select {
			case res := <-ch:
				err = res.Err
				if err == nil {
					return r.handleExit(ctx, res.ExitCode, stopMonitor())
				}
			case <-taskCtx.Done():
			}
		}

		if cause := context.Cause(taskCtx); cause != nil {
			return cause
		}
		if errdefs.IsNotFound(err) {
			return errdefs.ErrNotFound.WithMessage("No such container: " + r.containerID)
		}

		pause := backoff.NextBackOff()
		r.log.Warn("cannot wait for the container", "container", r.containerID, "error", err, "again", pause)
		if err := wait.Sleep(taskCtx, pause); err != nil {
			return err
		}
	}
}

// handleExit reports a clean exit or an end from outside. Otherwise it returns an *exitError. stopReason is why
// the monitor has stopped the container, or "".
func (r *runner) handleExit(ctx context.Context, code int, stopReason string) error {
	r.reportFinalWrites(ctx, stopReason == "")

	switch {
	case r.isRestarting.Load():
		r.reportInterrupted(cluster.MessageRestarted, code)
		return nil
	case stopReason != "":
		return &exitError{code: code, reason: stopReason}
	case r.wasEndedByMachine(ctx, code):
		return r.endWithMachine(code)
	case code == 0:
		r.report(swarm.TaskStateComplete, "finished", "", &swarm.ContainerStatus{ContainerID: r.containerID})
		return nil
	}

	e := &exitError{code: code}
	if info, err := r.inspectContainer(ctx); err == nil {
		switch {
		case info.State.OOMKilled:
			e.reason = "OOM killed"
			r.agent.meter.addKill(usage.Kill{Subject: taskSubject(r.currentTask()), At: r.agent.clock.now()})
		case info.State.Error != "":
			e.reason = info.State.Error
		}
	}

	return e
}

func (r *runner) inspectContainer(ctx context.Context) (*container.InspectResponse, error) {
	return r.inspectByName(ctx, r.containerID)
}

// inspectByName inspects a container by name or ID. On success, State and Config are not nil.
func (r *runner) inspectByName(ctx context.Context, name string) (*container.InspectResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	info, err := r.agent.cfg.Engine.Inspect(ctx, name)
	if err == nil && (info.State == nil || info.Config == nil) {
		return nil, errors.New("the engine returned no state or config for container " + name)
	}

	return info, err
}
