package reconcile

import (
	"iter"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// taskDrafts holds the tasks created in the current round. Later planners amend them, and each is written once at the
// end of the round. Most tasks thus get their addresses and node in the entry that creates them.
type taskDrafts struct {
	groups    []plannedGroup           // the groups that create the tasks
	tasks     []*cluster.Task          // with all amendments so far
	positions map[string]draftPosition // by task ID
}

// draftPosition locates a task in a taskDrafts.
type draftPosition struct {
	group  int // index into groups
	change int // index into that group's changes
	task   int // index into tasks
}

// onlyCreatesTasks reports whether a plan leaves existing tasks untouched. If not, its new tasks are committed as
// they are and placed in the next round, because placement must first see which tasks were stopped.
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

// holdDraft keeps a group until the end of the round if it creates tasks, and reports whether it did.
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

// amendDraft merges a group that changes a drafted task into the group that creates it, and reports whether it did.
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

// WaitingTasks returns the unassigned tasks in the given state, which must be new or pending: first those in the
// snapshot, then those created by earlier planners in this round. A group that writes one of the latter must write no
// other task. It is merged into the group that creates the task, and commits or conflicts with it.
func (e Env) WaitingTasks(snap *store.Snapshot, state swarm.TaskState) iter.Seq[*cluster.Task] {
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
