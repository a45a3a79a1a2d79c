package reconcile

import (
	"iter"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// making is the tasks that planners of a round make. They are written when the round is planned, each once, with what later
// planners of the round decided of it: most go from nothing to a node in one entry.
type making struct {
	groups []planned       // that make them
	tasks  []*cluster.Task // as they are so far
	at     map[string]made // by the task's ID
}

// made says where a task is in a making.
type made struct{ group, change, task int }

// makes says whether a plan does nothing to tasks but make new ones. Where it stops others, what it makes waits for the next
// round: a place is chosen by where a service's other tasks are.
func makes(groups []store.Group) bool {
	for _, g := range groups {
		for _, c := range g.Changes {
			if c.Kind == cluster.KindTask && !creates(c) {
				return false
			}
		}
	}
	return true
}

func creates(c store.Change) bool { return !c.Delete && c.Value.GetMeta().Version.Index == 0 }

// begin keeps a group back that makes tasks; false: it makes none.
func (m *making) begin(p planned) bool {
	began := false
	for i, c := range p.group.Changes {
		t, ok := c.Value.(*cluster.Task)
		if !ok {
			continue
		}

		if m.at == nil {
			m.at = map[string]made{}
		}

		m.at[t.ID] = made{len(m.groups), i, len(m.tasks)}
		m.tasks = append(m.tasks, t)
		began = true
	}

	if began {
		m.groups = append(m.groups, p)
	}

	return began
}

// goOn adds a group about a task that is being made to the one that makes it; false: it is about none.
func (m *making) goOn(g store.Group) bool {
	var of *made
	for _, c := range g.Changes {
		if t, ok := m.at[c.ID]; ok && c.Kind == cluster.KindTask {
			of = &t
		}
	}

	if of == nil {
		return false
	}

	into := &m.groups[of.group].group
	into.Why += ", " + g.Why
	for _, c := range g.Changes {
		if t, ok := c.Value.(*cluster.Task); ok {
			into.Changes[of.change].Value, m.tasks[of.task] = t, t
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

		for _, t := range e.made {
			if t.Status.State == state && !yield(t) {
				return
			}
		}
	}
}
