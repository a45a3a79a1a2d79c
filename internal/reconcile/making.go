package reconcile

import (
	"iter"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// taskDrafts is the tasks that planners of a round make. They are written when the round is planned, each once, with what later
// planners of the round decided of it: most go from nothing to a node in one entry.
type taskDrafts struct {
	groups    []plannedGroup           // that make them
	tasks     []*cluster.Task          // as they are so far
	positions map[string]draftPosition // by the task's ID
}

// draftPosition says where a task is in a making.
type draftPosition struct {
	group  int // index into groups
	change int // index into that group's changes
	task   int // index into tasks
}

// onlyCreatesTasks says whether a plan does nothing to tasks but make new ones. Where it stops others, what it makes waits for the next
// round: a place is chosen by where a service's other tasks are.
func onlyCreatesTasks(groups []store.Group) bool {
	for _, g := range groups {
		for _, c := range g.Changes {
			if c.Kind == cluster.KindTask && !isCreate(c) {
				return false
			}
		}
	}
	return true
}

func isCreate(c store.Change) bool { return !c.Delete && c.Value.GetMeta().Version.Index == 0 }

// holdDraft keeps a group back that makes tasks; false: it makes none.
func (d *taskDrafts) holdDraft(p plannedGroup) bool {
	held := false
	for i, c := range p.group.Changes {
		t, ok := c.Value.(*cluster.Task)
		if !ok {
			continue
		}

		if d.positions == nil {
			d.positions = map[string]draftPosition{}
		}

		d.positions[t.ID] = draftPosition{len(d.groups), i, len(d.tasks)}
		d.tasks = append(d.tasks, t)
		held = true
	}

	if held {
		d.groups = append(d.groups, p)
	}

	return held
}

// amendDraft adds a group about a task that is being made to the one that makes it; false: it is about none.
func (d *taskDrafts) amendDraft(g store.Group) bool {
	var pos *draftPosition
	for _, c := range g.Changes {
		if t, ok := d.positions[c.ID]; ok && c.Kind == cluster.KindTask {
			pos = &t
		}
	}

	if pos == nil {
		return false
	}

	into := &d.groups[pos.group].group
	into.Why += ", " + g.Why
	for _, c := range g.Changes {
		if t, ok := c.Value.(*cluster.Task); ok {
			into.Changes[pos.change].Value = t
			d.tasks[pos.task] = t
		} else {
			into.Changes = append(into.Changes, c)
		}
	}

	return true
}

// Waiting returns the tasks that no node knows of and that are in the state, which is new or pending: those of the snapshot, and then
// those that planners before this one make in the same round. A group that writes one of the latter writes no other task; it becomes
// part of the group that makes the task, and commits or conflicts with it.
func (e Env) Waiting(snap *store.Snapshot, state swarm.TaskState) iter.Seq[*cluster.Task] {
	return func(yield func(*cluster.Task) bool) {
		for t := range snap.WaitingTasks(state) {
			if !yield(t) {
				return
			}
		}

		for _, t := range e.drafts {
			if t.Status.State == state && !yield(t) {
				return
			}
		}
	}
}
