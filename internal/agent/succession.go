package agent

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/lib/wait"
)

// waitForPredecessors blocks until the containers that the task succeeds on this node have exited. The managers
// cannot guarantee that: they do not wait for a node that is down, nor for the tasks of another service.
func (r *runner) waitForPredecessors(taskCtx context.Context) error {
	if err := r.waitForImageVolumes(taskCtx); err != nil {
		return err
	}
	if err := r.waitForOwnFiles(taskCtx); err != nil {
		return err
	}

	for {
		old := r.findPredecessor()
		if old == nil {
			return nil
		}

		r.report(swarm.TaskStateReady, "waiting for task "+taskName(old.currentTask())+" to stop", "", nil)
		select {
		case <-old.stopped:
		case <-taskCtx.Done():
			return context.Cause(taskCtx)
		}
	}
}

// waitForImageVolumes waits for the stop of any started task in the same slot that writes to one of the task's volumes.
// A service starts first by default if its spec has no volume, but its image may have gained one since its last deploy.
func (r *runner) waitForImageVolumes(taskCtx context.Context) error {
	t := r.currentTask()
	mayShare := cluster.AllowsOverlap(&swarm.ServiceSpec{Annotations: t.Annotations})
	if !t.KeepsData || !cluster.IsComposeMode(t.Labels) || mayShare {
		return nil
	}

	old := r.findServingInSlot()
	if old == nil {
		return nil
	}

	own, err := r.listWrittenVolumes(taskCtx)
	if err != nil || len(own) == 0 {
		return err
	}
	taken, err := old.listWrittenVolumes(taskCtx)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(own, func(name string) bool { return slices.Contains(taken, name) }) {
		return nil
	}

	return r.waitForHandover(taskCtx, old)
}

// waitForOwnFiles waits for the stop of the task whose files this one inherits, if that has written files while it
// served. Under Compose, an edit of a ./ mount keeps them. A server that has not, like most proxies, can start first.
func (r *runner) waitForOwnFiles(taskCtx context.Context) error {
	from := r.currentTask().Files.From
	if from == "" {
		return nil
	}

	old := r.findServingInSlot()
	if old == nil || old.id != from {
		return nil
	}

	ctx, cancel := context.WithTimeout(taskCtx, inspectTimeout)
	defer cancel()

	readyAt := old.currentTask().RunningAt // if an earlier daemon has started it
	old.mu.Lock()
	readyAt = cmp.Or(old.readyAt, readyAt)
	old.mu.Unlock()

	// In doubt the files are kept.
	if has, err := r.agent.cfg.Engine.HasOwnFiles(ctx, taskName(old.currentTask()), readyAt); err == nil && !has {
		return nil
	}
	return r.waitForHandover(taskCtx, old)
}

// waitForHandover has the managers stop a task that was meant to serve until this one does, and waits for that.
func (r *runner) waitForHandover(taskCtx context.Context, old *runner) error {
	r.report(swarm.TaskStateReady, cluster.MessageNeedsVolume, "", nil)
	select {
	case <-old.stopped:
		return nil
	case <-taskCtx.Done():
		return context.Cause(taskCtx)
	}
}

// checkDiskForHandover returns an error if a serving task would be stopped for this one although the disk takes no
// writes. The disk reserve is enough to create the container, but most programs could not start in it.
func (r *runner) checkDiskForHandover() error {
	t := r.currentTask()
	awaitsHandover := t.Predecessor != "" && t.DesiredState == swarm.TaskStateReady
	if !awaitsHandover || r.agent.cfg.DiskFault == nil {
		return nil
	}

	if fault := r.agent.cfg.DiskFault(); fault != "" && r.findServingInSlot() != nil {
		return fmt.Errorf("the old task keeps running, because the node %s", fault.Describe())
	}
	return nil
}

// findServingInSlot returns another runner of the task's slot whose task runs and is meant to, or nil.
func (r *runner) findServingInSlot() *runner {
	r.agent.mu.Lock()
	defer r.agent.mu.Unlock()

	slot := r.currentTask().SlotClaim()
	for _, other := range r.agent.runners {
		t := other.currentTask()
		if other != r && t.WantsToRun() && other.state() == swarm.TaskStateRunning && t.SlotClaim() == slot {
			return other
		}
	}
	return nil
}

// listWrittenVolumes returns the named volumes to which the task's container may write, if it has one.
func (r *runner) listWrittenVolumes(ctx context.Context) (names []string, err error) {
	info, err := r.inspectByName(ctx, taskName(r.currentTask()))
	if errdefs.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	for _, m := range info.HostConfig.Mounts {
		if m.Type == mount.TypeVolume && m.Source != "" && !m.ReadOnly {
			names = append(names, m.Source)
		}
	}
	return names, nil
}

// waitForAnonymousVolume waits for the handover if the task's [cluster.Task.Predecessor] has a volume at the path of a
// slot volume that does not exist yet. A container that was created earlier would get an empty volume. The managers
// send a probe where they foresee this, but only the node knows what the old container has mounted.
func (r *runner) waitForAnonymousVolume(taskCtx context.Context, target string) error {
	old := r.agent.findRunner(r.currentTask().Predecessor)
	if old == nil {
		return nil
	}

	info, err := r.inspectByName(taskCtx, taskName(old.currentTask()))
	if errdefs.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}

	isAtTarget := func(p container.MountPoint) bool {
		return p.Type == mount.TypeVolume && p.Destination == path.Clean(target)
	}
	if !slices.ContainsFunc(info.Mounts, isAtTarget) {
		return nil
	}

	r.report(swarm.TaskStateReady, "waiting for task "+taskName(old.currentTask())+" to stop", "", nil)
	return r.waitUntilDue(taskCtx)
}

// findPredecessor returns a runner that must stop before r starts, or nil. Holding the agent's lock ensures that it
// sees all tasks of a frame.
func (r *runner) findPredecessor() *runner {
	r.agent.mu.Lock()
	defer r.agent.mu.Unlock()

	t := r.currentTask()
	for _, other := range r.agent.runners {
		if other != r && other.precedes(t) {
			return other
		}
	}

	return nil
}

// precedes reports whether r's task is still stopping, and either has t's slot or is being removed and leaves its
// storage to t. Tasks that are meant to run, such as other replicas, never precede one another.
func (r *runner) precedes(t *cluster.Task) bool {
	select {
	case <-r.stopped:
		return false
	default:
	}

	old, deleted, _ := r.watchTask()
	if old.WantsToRun() && !deleted {
		return false
	}

	removed := deleted || old.DesiredState == swarm.TaskStateRemove
	return old.SlotClaim() == t.SlotClaim() || removed && sharesStorage(old, t)
}

// sharesStorage reports whether both tasks write to one volume or bind mount. Unrelated services often bind the same
// path, such as a socket, so bind mounts count only between services of the same name.
func sharesStorage(a, b *cluster.Task) bool {
	if a.Spec.ContainerSpec == nil || b.Spec.ContainerSpec == nil {
		return false
	}

	for _, m := range a.Spec.ContainerSpec.Mounts {
		private := m.Source == "" || m.Type == mount.TypeImage
		if m.ReadOnly || private || m.Type != mount.TypeVolume && a.ServiceName != b.ServiceName {
			continue
		}

		name := template.VolumeName(a, m.Source)
		writesToo := func(other mount.Mount) bool { return template.VolumeName(b, other.Source) == name && !other.ReadOnly }
		if slices.ContainsFunc(b.Spec.ContainerSpec.Mounts, writesToo) {
			return true
		}
	}

	return false
}

// watchContainers notifies runners when their containers start, or are paused or unpaused, until ctx is done.
func (a *Agent) watchContainers(ctx context.Context) error {
	for {
		events := a.cfg.Engine.Events(ctx)

		// Any container may have changed while there was no subscription.
		a.mu.Lock()
		for _, r := range a.runners {
			r.notifyStarted()
			r.notifyPaused()
		}
		a.mu.Unlock()

		for e := range events {
			if e.Type != "container" {
				continue
			}

			a.mu.Lock()
			if r := a.runners[e.Attributes[labelTaskID]]; r != nil {
				switch e.Action {
				case "start":
					r.notifyStarted()
				case "pause", "unpause":
					r.notifyPaused()
				}
			}
			a.mu.Unlock()
		}

		if wait.Sleep(ctx, minEngineBackoff) != nil {
			return nil
		}
	}
}

func (r *runner) notifyStarted() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.started = true
	r.unparkLocked()
}

// killRestartedContainer kills the container of a task that has ended if it is running again, as after `docker
// restart`. The slot belongs to the task's successor.
func (r *runner) killRestartedContainer(ctx context.Context) {
	if r.containerID == "" {
		return
	}

	info, err := r.inspectContainer(ctx)
	if errdefs.IsNotFound(err) || err == nil && !info.State.Running {
		return
	}

	r.log.Warn("killing the restarted container of a task that has ended", "container", r.containerID)
	r.stopContainer(ctx, r.gracePeriod())
}
