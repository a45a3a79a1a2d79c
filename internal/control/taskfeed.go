package control

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

// taskFeed is the [tasklog.Feed] of a manager's store.
type taskFeed struct {
	tty       bool
	view      visible.View
	stack     string
	manager   *Manager
	serviceID string // "" when watching a single task
	taskID    string
	watch     *store.Watcher
	snap      *store.Snapshot
	started   bool
}

// Feed starts watching the target service or task.
func (c *Control) Feed(ctx context.Context, target tasklog.LogTarget) (tasklog.Feed, error) {
	m, _, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	f := &taskFeed{manager: m, view: visible.To(ctx)}
	f.watch, f.snap = m.Store.Watch()

	var spec *swarm.ContainerSpec
	if target.Task != "" {
		var t *cluster.Task
		t, err = findTask(ctx, f.snap, target.Task)
		if err == nil {
			f.taskID, f.stack = t.ID, visible.StackOf(f.snap, t)
			spec = t.Spec.ContainerSpec
		}
	} else {
		var s *cluster.Service
		s, err = findVisible(ctx, f.snap, "service", target.Service, serviceName)
		if err == nil {
			f.serviceID, f.stack = s.ID, visible.StackOf(f.snap, s)
			spec = s.Spec.TaskTemplate.ContainerSpec
		}
	}
	if err != nil {
		f.Close()
		return nil, err
	}

	f.tty = spec != nil && spec.TTY
	return f, nil
}

func (f *taskFeed) TTY() bool { return f.tty }

func (f *taskFeed) ShowsAttrs() bool { return f.view.SeesValues(f.stack) }

func (f *taskFeed) Close() { f.watch.Close() }

func (f *taskFeed) Next(ctx context.Context) (tasks []*cluster.Task, last bool, err error) {
	if f.started {
		if err := f.watch.Await(ctx, nil, f.isRelevant); err != nil {
			return nil, false, err
		}
		f.snap = f.manager.Store.Snapshot()
	}

	f.started = true
	if f.serviceID == "" {
		t, ok := store.Get[*cluster.Task](f.snap, f.taskID)
		if !ok {
			return nil, true, nil
		}

		return []*cluster.Task{t}, t.Ended(), nil
	}

	for t := range f.snap.AllTasksOf(f.serviceID) {
		// A one-off command has no log, and the service may have moved to another stack.
		if !t.IsOneOff() && f.view.Sees(f.snap, t) {
			tasks = append(tasks, t)
		}
	}

	slices.SortStableFunc(tasks, func(a, b *cluster.Task) int {
		if a.Slot != b.Slot {
			return a.Slot - b.Slot
		}

		return strings.Compare(a.ID, b.ID)
	})

	_, exists := visible.Get[*cluster.Service](f.view, f.snap, f.serviceID)
	return tasks, !exists, nil
}

func (f *taskFeed) isRelevant(e store.Event) bool {
	if e.Reset {
		return true
	}

	switch e.Kind {
	case cluster.KindService:
		return e.ID == f.serviceID
	case cluster.KindTask:
		for _, o := range []cluster.Object{e.Old, e.New} {
			if t, ok := o.(*cluster.Task); ok && t != nil && (t.ServiceID == f.serviceID || t.ID == f.taskID) {
				return true
			}
		}
	}

	return false
}

func (f *taskFeed) Node(id string) (name string, down, member bool) {
	n, ok := store.Get[*cluster.Node](f.manager.Store.Snapshot(), id)
	if !ok {
		return id, true, false
	}
	if n.Description.Hostname == "" {
		return id, n.Status.State == swarm.NodeStateDown, true
	}
	return fmt.Sprintf("%s (%s)", n.Description.Hostname, id), n.Status.State == swarm.NodeStateDown, true
}
