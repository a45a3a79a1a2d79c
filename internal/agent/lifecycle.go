package agent

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

const (
	listTimeout    = 30 * time.Second
	inspectTimeout = 30 * time.Second
	// engineCallTimeout bounds a creation or a start that has a slot; a loaded machine needs some seconds.
	engineCallTimeout = 2 * time.Minute
	// pullTimeout bounds the pull of one image.
	pullTimeout = time.Hour
	// killTimeout is what an engine may need to kill a container after its grace period.
	killTimeout = time.Minute
	// minEngineBackoff and engineAgainMax are the times between tries of what must succeed in the end.
	minEngineBackoff = 200 * time.Millisecond
	maxEngineBackoff = 10 * time.Second
)

// execute brings the task to running and waits for its end. It returns nil for a task that is complete, errStop if the task
// is not wanted any more, and else why it failed. ctx is the agent's: a creation or a start that has begun is not cut
// off by a stop.
func (r *runner) execute(ctx, taskCtx context.Context) error {
	if err := context.Cause(taskCtx); err != nil {
		return err
	}

	taskState := r.state()
	if r.containerID == "" && !cluster.Before(taskState, swarm.TaskStateStarting) {
		// It was started in an earlier life and nothing is left of it. It must not be started a second time.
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
			r.reportStarted(info)
		}
	}

	if containerState == container.StateCreated {
		if err := r.prepareAndStart(ctx, taskCtx); err != nil {
			return err
		}

	}

	return r.waitForExit(ctx, taskCtx)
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

// alreadyReported says whether the container runs as it was last reported.
func (r *runner) alreadyReported(info *container.InspectResponse) bool {
	known := r.containerStatus()
	return known != nil && *known == *runningStatus(info)
}

func runningStatus(info *container.InspectResponse) *swarm.ContainerStatus {
	return &swarm.ContainerStatus{ContainerID: info.ID, PID: info.State.Pid}
}

// prepareAndStart makes the container, unless it is there, and starts it when the task is due.
func (r *runner) prepareAndStart(ctx, taskCtx context.Context) error {
	t := r.currentTask()
	r.report(swarm.TaskStateAccepted, "accepted", "", nil)
	r.report(swarm.TaskStatePreparing, "preparing", "", nil)

	if r.containerID == "" {
		reportWaiting := func(reason string) { r.report(swarm.TaskStatePreparing, "preparing", reason, nil) }
		if err := r.agent.files.waitForFiles(taskCtx, t, reportWaiting); err != nil {
			return err
		}

		spec, err := r.agent.files.expandedSpec(t, r.agent.cfg.NodeID)
		if err != nil {
			return err
		}

		addNetworks(t, &spec, r.agent.currentOverlays())

		pullErr := r.agent.pullImage(taskCtx, r.log, t)
		if err := context.Cause(taskCtx); err != nil {
			return err
		}
		if err := r.createContainer(ctx, taskCtx, spec, pullErr); err != nil {
			return err
		}
	}

	r.report(swarm.TaskStateReady, "prepared", "", &swarm.ContainerStatus{ContainerID: r.containerID})
	if err := r.waitUntilDue(taskCtx); err != nil {
		return err
	}

	info, err := r.startContainer(ctx, taskCtx)
	if err != nil {
		return err
	}

	r.waitUntilListening(taskCtx, info)
	r.reportStarted(info)
	return nil
}

// startContainer starts the container when a slot is free.
func (r *runner) startContainer(ctx, taskCtx context.Context) (*container.InspectResponse, error) {
	if err := r.agent.limiter.acquire(taskCtx, true); err != nil {
		return nil, err
	}
	defer r.agent.limiter.release()

	r.report(swarm.TaskStateStarting, "starting", "", nil)
	start := func(ctx context.Context) error { return r.agent.cfg.Engine.Start(ctx, r.containerID) }
	if err := r.retryWhileUnavailable(ctx, taskCtx, start); err != nil {
		return nil, err
	}

	return r.inspectContainer(ctx)
}

// reportStarted reports that the container runs. Its task does only once it is healthy, if it has a health check.
func (r *runner) reportStarted(info *container.InspectResponse) {
	r.recordPorts(info)

	awaitsHealth := info.State.Health != nil && info.State.Health.Status != container.Healthy
	if awaitsHealth && cluster.Before(r.state(), swarm.TaskStateRunning) {
		if r.state() != swarm.TaskStateStarting || !r.alreadyReported(info) { // it has been starting since it was said first
			r.report(swarm.TaskStateStarting, "starting", "", runningStatus(info))
		}
		return
	}

	r.report(swarm.TaskStateRunning, "started", r.firewallWarning(), runningStatus(info))
}

// pullImage fetches an image, once for all tasks that need it at the time. An image that its digest names and that is here
// needs no registry. Its error matters only if the image is not here then, as in Docker.
func (a *Agent) pullImage(taskCtx context.Context, log interface{ Warn(string, ...any) }, t *cluster.Task) error {
	ref := t.Spec.ContainerSpec.Image
	if strings.Contains(ref, "@sha256:") {
		inspectCtx, cancel := context.WithTimeout(taskCtx, inspectTimeout)
		_, err := a.cfg.Engine.InspectImage(inspectCtx, ref, nil)
		cancel()
		if err == nil {
			return nil
		}
	}

	// Who may pull what somebody else may is not known here: tasks share a pull if they have the same credentials.
	auth, authKey := a.files.registryAuth(t)
	done := a.pulls.DoChan(ref+" "+authKey, func() (any, error) {
		ctx, cancel := context.WithTimeout(a.runCtx, pullTimeout)
		defer cancel()
		return nil, a.cfg.Engine.Pull(ctx, ref, engine.PullOptions{Auth: auth}, nil)
	})

	select {
	case res := <-done:
		if res.Err != nil {
			log.Warn("cannot pull the image", "image", ref, "error", res.Err)
		}

		return res.Err
	case <-taskCtx.Done():
		return context.Cause(taskCtx)
	}
}

func (r *runner) createContainer(ctx, taskCtx context.Context, spec engine.Spec, pullErr error) error {
	if err := r.agent.limiter.acquire(taskCtx, false); err != nil {
		return err
	}
	defer r.agent.limiter.release()

	err := r.retryWhileUnavailable(ctx, taskCtx, func(ctx context.Context) error {
		id, warnings, err := r.agent.cfg.Engine.Create(ctx, spec)
		for _, w := range warnings {
			r.log.Warn("container created with a warning", "warning", w)
		}

		r.containerID = id
		return err
	})
	switch {
	case err == nil:
		return nil
	case errdefs.IsConflict(err) || errdefs.IsAlreadyExists(err):
		// An earlier try of ours succeeded without our knowing.
		info, inspectErr := r.inspectByName(ctx, spec.Name)
		if inspectErr == nil && info.Config.Labels[labelTaskID] == r.id {
			r.containerID = info.ID
			return nil
		}
	case errdefs.IsNotFound(err):
		text := "No such image: " + spec.Config.Image
		if pullErr == nil {
			pullErr = err
		}

		return &causeError{text, pullErr}
	}

	return err
}

// retryWhileUnavailable repeats an operation of the engine while the engine is not available. Every try has its own deadline, and none
// begins once the task is not wanted.
func (r *runner) retryWhileUnavailable(ctx, taskCtx context.Context, op func(context.Context) error) error {
	backoff := minEngineBackoff
	for {
		if err := context.Cause(taskCtx); err != nil {
			return err
		}

		attemptCtx, cancel := context.WithTimeout(ctx, engineCallTimeout)
		err := op(attemptCtx)
		cancel()
		if err == nil || !errdefs.IsUnavailable(err) {
			return err
		}

		r.log.Warn("the container engine is not available", "error", err, "again", backoff)
		if err := sleepContext(taskCtx, backoff); err != nil {
			return err
		}

		backoff = min(2*backoff, maxEngineBackoff)
	}
}

func sleepContext(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// waitUntilDue waits until the task is to run: it is wanted running, its time has come and the network is there.
func (r *runner) waitUntilDue(taskCtx context.Context) error {
	for {
		t, _, changed := r.watchTask()
		var timer <-chan time.Time
		delay := t.StartAt.Sub(r.agent.clock.now())
		switch {
		case cluster.Before(t.DesiredState, swarm.TaskStateRunning):
		case delay > 0:
			timer = time.After(delay)
		default:
			return r.waitForNetwork(taskCtx, meshAddr(t).IsValid())
		}

		select {
		case <-changed:
		case <-timer:
		case <-taskCtx.Done():
			return context.Cause(taskCtx)
		}
	}
}

// waitForNetwork waits until the kernel holds what came with the task. A task that is on no network does not wait for one
// that fails.
func (r *runner) waitForNetwork(taskCtx context.Context, onMesh bool) error {
	reported := ""
	for {
		st, changed := r.agent.applier.watchStatus()
		if st.applied >= r.version || st.err != nil && !onMesh {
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

// waitForExit waits for the container's end, which it brings about itself if the container is unhealthy.
func (r *runner) waitForExit(ctx, taskCtx context.Context) error {
	health, stopMonitor := r.startHealthMonitor(taskCtx)
	defer stopMonitor()

	backoff := minEngineBackoff
	for {
		ch, err := r.agent.cfg.Engine.Wait(taskCtx, r.containerID, container.WaitConditionNotRunning)
		if err == nil {
			select {
			case res := <-ch:
				err = res.Err
				if err == nil {
					return r.handleExit(ctx, res.ExitCode, health.unhealthy.Load())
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

		r.log.Warn("cannot wait for the container", "container", r.containerID, "error", err, "again", backoff)
		if err := sleepContext(taskCtx, backoff); err != nil {
			return err
		}

		backoff = min(2*backoff, maxEngineBackoff)
	}
}

// handleExit reports how the container ended.
func (r *runner) handleExit(ctx context.Context, code int, unhealthy bool) error {
	if unhealthy {
		return &exitError{code: code, reason: unhealthyContainer}
	}

	if code == 0 {
		r.report(swarm.TaskStateComplete, "finished", "", &swarm.ContainerStatus{ContainerID: r.containerID})
		return nil
	}

	e := &exitError{code: code}
	if info, err := r.inspectContainer(ctx); err == nil {
		switch {
		case info.State.OOMKilled:
			e.reason = "OOM killed"
		case info.State.Error != "":
			e.reason = info.State.Error
		}
	}

	return e
}

func (r *runner) inspectContainer(ctx context.Context) (*container.InspectResponse, error) {
	return r.inspectByName(ctx, r.containerID)
}

func (r *runner) inspectByName(ctx context.Context, name string) (*container.InspectResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	info, err := r.agent.cfg.Engine.Inspect(ctx, name)
	if err == nil && (info.State == nil || info.Config == nil) {
		return nil, errors.New("the engine describes container " + name + " without a state")
	}

	return info, err
}

// shutDown stops the container of a task that ended or is not wanted. It is false if ctx ended before.
func (r *runner) shutDown(ctx context.Context) bool {
	terminal := cluster.Terminal(r.state())
	var c *swarm.ContainerStatus
	if r.containerID == "" && !terminal {
		// A creation that was cut off may have left one.
		info, err := r.inspectByName(ctx, taskName(r.currentTask()))
		if err == nil && info.Config.Labels[labelTaskID] == r.id {
			r.containerID = info.ID
		}
	}

	if r.containerID != "" {
		if !r.stopContainer(ctx) {
			return false
		}

		if info, err := r.inspectContainer(ctx); err == nil {
			c = &swarm.ContainerStatus{ContainerID: r.containerID, ExitCode: info.State.ExitCode}
		}
	}

	if !terminal {
		r.report(swarm.TaskStateShutdown, "shutdown", "", c)
	}

	return ctx.Err() == nil
}

// stopContainer stops the container, with the task's grace period. It is false if ctx ended before.
func (r *runner) stopContainer(ctx context.Context) bool {
	opts := engine.StopOptions{}
	grace := defaultGracePeriod
	if t := r.currentTask(); t.Spec.ContainerSpec != nil {
		grace = gracePeriod(t)
		opts.Timeout = &grace
	}

	return r.retryUntilDone(ctx, "stop", func() error {
		ctx, cancel := context.WithTimeout(ctx, grace+killTimeout)
		defer cancel()
		return r.agent.cfg.Engine.Stop(ctx, r.containerID, opts)
	})
}

// removeContainer deletes the container.
func (r *runner) removeContainer(ctx context.Context) {
	if r.containerID == "" {
		return
	}

	r.retryUntilDone(ctx, "remove", func() error {
		if err := r.agent.limiter.acquire(ctx, false); err != nil {
			return err
		}
		defer r.agent.limiter.release()

		ctx, cancel := context.WithTimeout(ctx, engineCallTimeout)
		defer cancel()
		return r.agent.cfg.Engine.Purge(ctx, r.containerID, true)
	})
}

// retryUntilDone repeats what has to succeed in the end, until it does or the container is gone. It is false if ctx ended.
func (r *runner) retryUntilDone(ctx context.Context, verb string, op func() error) bool {
	for backoff := minEngineBackoff; ; backoff = min(2*backoff, maxEngineBackoff) {
		err := op()
		if err == nil || errdefs.IsNotFound(err) {
			return true
		}
		if ctx.Err() != nil {
			return false
		}

		r.log.Error("cannot "+verb+" the container", "container", r.containerID, "error", err, "again", backoff)
		if sleepContext(ctx, backoff) != nil {
			return false
		}
	}
}
