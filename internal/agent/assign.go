package agent

import (
	"maps"
	"reflect"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

// assignTasks starts, updates and removes runners according to a frame. existing maps task IDs to the containers
// already on the node. It is set only for a complete frame, since only that proves a container to be unassigned. The
// caller must hold a.mu.
func (a *Agent) assignTasks(f *protocol.Frame, existing map[string]string) {
	a.updateAttachments(f)
	a.shareSpecs(f.Tasks)

	assigned := map[string]bool{}
	for _, t := range f.Tasks {
		if t.IsAttachment() {
			continue // handled by updateAttachments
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

	// Anything missing from a complete frame has been deleted.
	for id, r := range a.runners {
		if !assigned[id] {
			r.markDeleted()
		}
	}

	for id, containerID := range existing {
		if assigned[id] || a.runners[id] != nil {
			continue
		}

		// Only the container is left. A runner for a placeholder task stops and removes it.
		a.log.Info("removing the container of a task that is no longer assigned",
			"task", id, "container", containerID)
		t := &cluster.Task{}
		t.ID = id
		t.Status.State = swarm.TaskStateOrphaned
		t.DesiredState = swarm.TaskStateRemove
		a.startRunner(t, f.Version, containerID).markDeleted()
	}
}

// shareSpecs makes newly decoded tasks share their spec and labels with the node's other tasks, where those are equal.
// Every record arrives with a copy of its own, and nobody modifies it. The caller must hold a.mu.
func (a *Agent) shareSpecs(tasks []*cluster.Task) {
	if len(tasks) == 0 {
		return
	}

	type version struct {
		serviceID string
		spec      uint64
	}

	models := map[version]*cluster.Task{}
	for _, t := range tasks {
		models[version{t.ServiceID, t.SpecVersion}] = t
	}
	for _, r := range a.runners {
		t := r.currentTask()
		if v := (version{t.ServiceID, t.SpecVersion}); models[v] != nil {
			models[v] = t
		}
	}

	for _, t := range tasks {
		model := models[version{t.ServiceID, t.SpecVersion}]
		if reflect.DeepEqual(&t.Spec, &model.Spec) {
			t.Spec = model.Spec
		}
		if maps.Equal(t.Labels, model.Labels) {
			t.Labels = model.Labels
		}
	}
}

// updateAttachments tracks the attachments in a frame and passes any change on to the Membership. The caller must
// hold a.mu.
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

// startRunner starts the goroutine for a task. containerID names an existing container to adopt, if any. The caller
// must hold a.mu.
func (a *Agent) startRunner(t *cluster.Task, version uint64, containerID string) *runner {
	r := newRunner(a, t, version, containerID)
	a.runners[t.ID] = r
	a.runnerGroup.Go(func() {
		if r.run(a.runCtx) {
			r.tendEndedTask(a.runCtx)
		} else {
			a.handleRunnerExit(r)
		}
	})
	return r
}

// handleRunnerExit unregisters a finished runner. If the task was assigned again during its removal, which can happen
// when the swarm is restored from a backup, it starts a new runner.
func (a *Agent) handleRunnerExit(r *runner) {
	a.mu.Lock()
	defer a.mu.Unlock()

	delete(a.runners, r.id)
	if t, version := r.reassignedTask(); t != nil && a.runCtx.Err() == nil {
		a.startRunner(t, version, "")
	}
}

// findRunner returns the runner of a task, or nil.
func (a *Agent) findRunner(taskID string) *runner {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.runners[taskID]
}

func (a *Agent) listRunners() []*runner {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.AppendSeq(make([]*runner, 0, len(a.runners)), maps.Values(a.runners))
}
