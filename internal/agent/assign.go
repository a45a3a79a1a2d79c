package agent

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
)

// assignTasks gives a frame's tasks to their runners. held are the containers that were there before, by task; it is given
// with a complete frame only, because before one nothing is known to be unwanted. a.mu is held.
func (a *Agent) assignTasks(f *protocol.Frame, existing map[string]string) {
	a.updateAttachments(f)

	assigned := map[string]bool{}
	for _, t := range f.Tasks {
		if t.Attaches() {
			continue
		}

		assigned[t.ID] = true
		r := a.runners[t.ID]
		if r == nil {
			a.startRunner(t, f.Version, existing[t.ID])
			continue
		}

		if r.updateTask(t, f.Version) && f.Complete {
			r.resendStatus(t.Status)
		}
	}

	for _, id := range f.Removed {
		if r := a.runners[id]; r != nil {
			r.markDeleted()
		}
	}

	if !f.Complete {
		return
	}

	for id, r := range a.runners {
		if !assigned[id] {
			r.markDeleted()
		}
	}

	for id, containerID := range existing {
		if assigned[id] || a.runners[id] != nil {
			continue
		}

		// Its record is gone: all that is known of the task is its container.
		a.log.Info("removing the container of a task that is not assigned any more", "task", id, "container", containerID)
		t := &cluster.Task{}
		t.ID = id
		t.Status.State = swarm.TaskStateOrphaned
		t.DesiredState = swarm.TaskStateRemove
		a.startRunner(t, f.Version, containerID).markDeleted()
	}
}

// updateAttachments tells what a frame says of the attachments of the node's containers. a.mu is held.
func (a *Agent) updateAttachments(f *protocol.Frame) {
	changed := f.Complete
	if f.Complete {
		a.attachments = map[string]cluster.Attachment{}
	}

	for _, t := range f.Tasks {
		if attachment, ok := t.Attachment(); ok {
			a.attachments[t.ID] = attachment
			changed = true
		}
	}

	for _, id := range f.Removed {
		if _, ok := a.attachments[id]; ok {
			delete(a.attachments, id)
			changed = true
		}
	}

	if changed {
		a.cfg.Membership.OnAttachments(slices.Collect(maps.Values(a.attachments)))
	}
}

// startRunner starts the runner of a task. a.mu is held.
func (a *Agent) startRunner(t *cluster.Task, version uint64, containerID string) *runner {
	r := newRunner(a, t, version, containerID)
	a.runners[t.ID] = r
	a.runnerGroup.Go(func() {
		r.run(a.runCtx)
		a.handleRunnerExit(r)
	})
	return r
}

// handleRunnerExit forgets a runner, and begins anew if its task came back meanwhile: a swarm that was restored from a backup may
// know a task again.
func (a *Agent) handleRunnerExit(r *runner) {
	a.mu.Lock()
	defer a.mu.Unlock()

	delete(a.runners, r.id)
	if t, version := r.reassignedTask(); t != nil && a.runCtx.Err() == nil {
		a.startRunner(t, version, "")
	}
}
