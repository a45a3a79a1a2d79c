package agent

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
)

// filesSource returns the name of the container whose files the task starts with; see [cluster.TaskFiles].
func (r *runner) filesSource() string {
	t := r.currentTask()
	return t.Name() + "." + t.Files.From
}

// takeOverFiles moves the files of the slot's previous container into the task's, which is about to start. The
// container stays fresh if the files are on another node, were pruned, or belong to an earlier image of the same tag.
func (r *runner) takeOverFiles(ctx context.Context) error {
	if r.currentTask().Files.From == "" {
		return nil
	}

	err := r.agent.cfg.Engine.MoveFiles(ctx, r.filesSource(), r.containerID, engine.MoveOptions{})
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
		return r.agent.cfg.Engine.MoveFiles(ctx, r.containerID, r.filesSource(), engine.MoveOptions{})
	})
}
