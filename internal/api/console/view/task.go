package view

import (
	"cmp"
	"iter"
	"slices"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/monitor/status"
)

// The limits of a list of tasks.
const (
	maxCurrentTasks = 500
	maxEarlierTasks = 100
)

// Task returns the task with this ID.
func (r Reader) Task(id string) (*wire.Task, error) {
	t, ok := store.Get[*cluster.Task](r.Records, id)
	if !ok {
		return nil, notFound("task", id)
	}

	stack := r.counted().services[t.ServiceID].Stack
	if !r.sees(stack) {
		return nil, notFound("task", id)
	}

	out := &wire.Task{TaskRow: r.newTaskRow(t), Stack: stack, CreatedAt: t.CreatedAt}
	out.CPULimit, out.MemoryLimit = limitsOf(&t.Spec)
	if c := t.Status.ContainerStatus; c != nil {
		out.ContainerID = c.ContainerID
	}
	if isRunning(t) {
		out.Can = r.Allowed(stack, "shell")
	}

	for _, a := range t.NetworksAttachments {
		for _, prefix := range a.Addresses {
			out.Addresses = append(out.Addresses, prefix.Addr().String())
		}
	}
	return out, nil
}

func (s *Swarm) newTaskRow(t *cluster.Task) wire.TaskRow {
	row := wire.TaskRow{
		Canary:  t.IsCanary(),
		ID:      t.ID,
		Name:    status.TaskName(s.Records, t),
		Service: t.ServiceName,
		Slot:    t.Slot,
		Node:    control.NodeDisplayName(s.Records, t.NodeID),
		NodeID:  t.NodeID,
		Current: isCurrent(t),
		State:   string(t.Status.State),
		Since:   cmp.Or(t.EndedAt, t.RunningAt, t.CreatedAt),
		Image:   imageOf(&t.Spec),
		Error:   t.Status.Err,
	}

	if c := t.Status.ContainerStatus; t.Ended() && c != nil && (c.ExitCode != 0 || !status.HasFailed(t)) {
		row.ExitCode = &c.ExitCode
	}
	if t.OccupiesNode() && isDown(s.counted().nodes[t.NodeID]) {
		row.State = "unknown"
	}
	return row
}

func (s *Swarm) listTasks(tasks iter.Seq[*cluster.Task]) wire.TaskList {
	var current, earlier []*cluster.Task
	for t := range tasks {
		switch {
		case t.IsAttachment():
		case isCurrent(t):
			current = append(current, t)
		default:
			earlier = append(earlier, t)
		}
	}

	slices.SortStableFunc(current, func(a, b *cluster.Task) int {
		return cmp.Compare(cluster.StateOrder(a.Status.State), cluster.StateOrder(b.Status.State))
	})
	slices.SortStableFunc(earlier, func(a, b *cluster.Task) int { return b.CreatedAt.Compare(a.CreatedAt) })
	shown := slices.Concat(current[:min(len(current), maxCurrentTasks)], earlier[:min(len(earlier), maxEarlierTasks)])

	list := wire.TaskList{Tasks: map[string]wire.TaskRow{}, MoreTasks: len(current) + len(earlier) - len(shown)}
	for _, t := range shown {
		list.Tasks[t.ID] = s.newTaskRow(t)
	}
	return list
}
