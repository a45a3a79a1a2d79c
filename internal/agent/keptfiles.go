package agent

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// filesSource returns the name of the container whose files the task starts with; see [cluster.TaskFiles].
func (r *runner) filesSource() string {
	t := r.currentTask()
	return t.Name() + "." + t.Files.From
}

// moveOptions lets a task continue the log after a sleep. A task that has failed keeps its log, which tells why.
func (r *runner) moveOptions() engine.MoveOptions {
	return engine.MoveOptions{WithLog: r.followsSleep()}
}

// followsSleep reports whether the task continues a container that was stopped for a sleep, and not one that failed.
func (r *runner) followsSleep() bool {
	t := r.currentTask()
	return t.Resumes && t.Files.Failures == 0
}

// findPreviousContainer returns the container whose files the task starts with, or nil if this node has none.
func (r *runner) findPreviousContainer(ctx context.Context) (*container.InspectResponse, error) {
	if r.currentTask().Files.From == "" {
		return nil, nil
	}

	previous, err := r.inspectByName(ctx, r.filesSource())
	if errdefs.IsNotFound(err) {
		return nil, nil
	}
	return previous, err
}

// chooseImage returns the name of the image for the task's container. That is the image of previous, which may be nil,
// even if its tag has moved: files only fit the image that they were written on, and a crash must release no new code.
func (r *runner) chooseImage(taskCtx context.Context, previous *container.InspectResponse) (string, error) {
	t := r.currentTask()
	if previous == nil {
		return r.ensureImage(taskCtx, t)
	}

	ctx, cancel := context.WithTimeout(taskCtx, inspectTimeout)
	defer cancel()

	for _, name := range []string{previous.Config.Image, previous.Image} {
		if img, err := r.agent.cfg.Engine.InspectImage(ctx, name, nil); err == nil && img.ID == previous.Image {
			return name, nil
		}
	}
	return r.ensureImage(taskCtx, t)
}

// inheritAnonymousVolumes makes spec mount the anonymous volumes of slept in place of new ones. As with
// --volumes-from, they are removed with the last container that has them.
func inheritAnonymousVolumes(spec *engine.Spec, slept *container.InspectResponse) {
	isAnonymous := func(m mount.Mount) bool { return m.Type == mount.TypeVolume && m.Source == "" }
	spec.HostConfig.Mounts = slices.DeleteFunc(slices.Clone(spec.HostConfig.Mounts), isAnonymous)
	spec.HostConfig.VolumesFrom = []string{slept.ID}
}

// takeOverFiles moves the files of the slot's previous container into the task's, which is about to start. The
// container stays fresh if the files are on another node, were pruned, or belong to an image that is gone.
func (r *runner) takeOverFiles(ctx context.Context) error {
	if r.currentTask().Files.From == "" {
		return nil
	}

	err := r.agent.cfg.Engine.MoveFiles(ctx, r.filesSource(), r.containerID, r.moveOptions())
	switch {
	case errdefs.IsNotFound(err), errdefs.IsConflict(err):
		r.log.Info("starting without the files of the previous container", "reason", err)
	case err != nil:
		return fmt.Errorf("cannot take over the files of container %s: %w", r.filesSource(), err)
	default:
		r.hasTakenFiles = true
	}
	return nil
}

// returnFiles undoes takeOverFiles, so that a container which could not start can be removed.
func (r *runner) returnFiles(ctx context.Context) error {
	if !r.hasTakenFiles {
		return nil
	}

	r.hasTakenFiles = false
	return callEngine(ctx, func(ctx context.Context) error {
		return r.agent.cfg.Engine.MoveFiles(ctx, r.containerID, r.filesSource(), r.moveOptions())
	})
}

// ListSleepingTasks returns the IDs of the tasks whose containers a replica may need when it wakes: those of a service
// that may sleep, unless a later task of their slot runs here. isKnown is false until a manager has sent the tasks.
//
// It does not go by [cluster.TaskFiles], because a task can stop before its successor has reached the node.
func (a *Agent) ListSleepingTasks() (ids []string, isKnown bool) {
	a.mu.Lock()
	defer a.mu.Unlock()

	slots := map[string][]*runner{}
	for _, r := range a.runners {
		if t := r.currentTask(); !t.IsSide() && t.JobIteration == nil {
			slots[t.SlotClaim()] = append(slots[t.SlotClaim()], r)
		}
	}

	maySleep := func(r *runner) bool {
		return cluster.MaySleep(&swarm.ServiceSpec{Annotations: r.currentTask().Annotations})
	}
	for _, slot := range slots {
		if !slices.ContainsFunc(slot, maySleep) { // a task from before the label was added lacks it
			continue
		}

		for _, r := range slot {
			supersedes := func(later *runner) bool {
				isLater := later.currentTask().CreatedAt.After(r.currentTask().CreatedAt)
				return isLater && later.state() == swarm.TaskStateRunning
			}
			if !slices.ContainsFunc(slot, supersedes) {
				ids = append(ids, r.id)
			}
		}
	}
	return ids, a.synced
}
