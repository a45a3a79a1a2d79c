package control

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
)

// Tasks lists the tasks, including terminal ones.
func (c *Control) Tasks(ctx context.Context, f map[string][]string) ([]swarm.Task, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	filter := filters(f)
	err = filter.checkKeys("id", "name", "service", "node", "label", "desired-state", "runtime", "_up-to-date")
	if err != nil {
		return nil, err
	}

	desired, err := filter.enumValues("desired-state",
		"new", "allocated", "pending", "assigned", "accepted", "preparing", "ready", "starting", "running",
		"complete", "shutdown", "failed", "rejected", "remove", "orphaned")
	if err != nil {
		return nil, err
	}

	services, err := resolveIDs(ctx, snap, filter["service"], "service", serviceName)
	if err != nil {
		return nil, err
	}

	for i, n := range filter["node"] {
		if n == "self" {
			filter["node"] = slices.Clone(filter["node"])
			filter["node"][i] = m.NodeID
		}
	}

	nodes, err := resolveIDs(ctx, snap, filter["node"], "node", nodeName)
	if err != nil {
		return nil, err
	}

	upToDate, err := filter.boolValue("_up-to-date")
	if err != nil {
		return nil, err
	}

	view, out := visible.To(ctx), []swarm.Task{}
	for _, t := range candidateTasks(snap, services, nodes) {
		if !view.Sees(snap, t) || upToDate && !isUpToDate(snap, t) {
			continue
		}

		// `docker stack rm --detach=false` miscounts such tasks, and never returns once it has seen one.
		if len(filter["label"]) > 0 && hasEndedWithService(snap, t) {
			continue
		}

		if filter.matchAny("id", prefixOf(t.ID)) &&
			filter.matchAny("name", func(v string) bool { return strings.HasPrefix(taskName(t), v) }) &&
			filter.matchLabels("label", view.TaskLabels(snap, t)) &&
			filter.matchAny("service", func(string) bool { return services[t.ServiceID] }) &&
			filter.matchAny("node", func(string) bool { return nodes[t.NodeID] }) &&
			filter.matchRuntime(t) &&
			matchesEnum(desired, desiredStateForFilter(t)) {
			out = append(out, inspectTask(view, snap, t))
		}
	}

	return out, nil
}

// matchRuntime applies the runtime filter. Attachments match only if it names their runtime.
func (f filters) matchRuntime(t *cluster.Task) bool {
	if t.IsAttachment() {
		return slices.Contains(f["runtime"], string(swarm.RuntimeNetworkAttachment))
	}
	return f.matchAny("runtime", func(v string) bool { return v == string(swarm.RuntimeContainer) })
}

// candidateTasks returns the tasks of the given services, or else of the given nodes, or else all tasks, sorted by
// ID.
func candidateTasks(snap *store.Snapshot, services, nodes map[string]bool) (tasks []*cluster.Task) {
	if len(services)+len(nodes) == 0 {
		return slices.Collect(store.List[*cluster.Task](snap))
	}

	ids, tasksOf := services, snap.AllTasksOf
	if len(services) == 0 {
		ids, tasksOf = nodes, snap.TasksByNode
	}

	for id := range ids {
		tasks = slices.AppendSeq(tasks, tasksOf(id))
	}

	slices.SortFunc(tasks, func(a, b *cluster.Task) int { return strings.Compare(a.ID, b.ID) })
	return tasks
}

// isUpToDate reports whether a task matches its service's current spec. A canary does not: Docker's client would take
// it for a replica, and report the update as converged.
func isUpToDate(snap *store.Snapshot, t *cluster.Task) bool {
	s, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	return ok && !t.IsCanary() && t.MatchesService(s)
}

// resolveIDs returns the IDs of the records that refs name. As in Docker, each must exist.
func resolveIDs[T cluster.Object](
	ctx context.Context,
	snap *store.Snapshot,
	refs []string,
	kind string,
	name func(T) string,
) (map[string]bool, error) {
	ids := map[string]bool{}
	for _, r := range refs {
		o, err := findVisible(ctx, snap, kind, r, name)
		if err != nil {
			return nil, err
		}

		ids[o.Key()] = true
	}

	return ids, nil
}

// hasEndedWithService reports whether a task has ended and its service is removed.
func hasEndedWithService(snap *store.Snapshot, t *cluster.Task) bool {
	if t.ServiceID == "" || !cluster.Terminal(t.Status.State) {
		return false
	}

	_, ok := store.Get[*cluster.Service](snap, t.ServiceID)
	return !ok
}

// desiredStateForFilter returns the value that the desired-state filter compares. A task waiting out its restart
// delay counts as running. As in Swarm, a job's task counts as neither running nor shutdown. Nor does a side
// task, so that proxies which list the running tasks do not take it for a backend.
func desiredStateForFilter(t *cluster.Task) string {
	switch {
	case !t.WantsToRun():
		return "shutdown"
	case t.DesiredState == swarm.TaskStateComplete, t.IsSide():
		return string(swarm.TaskStateComplete)
	}
	return "running"
}

// Task returns a task.
func (c *Control) Task(ctx context.Context, ref string) (*swarm.Task, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	t, err := findTask(ctx, snap, ref)
	if err != nil {
		return nil, err
	}

	out := inspectTask(visible.To(ctx), snap, t)
	return &out, nil
}

// inspectTask returns the API representation of a task, with its networks filled in.
func inspectTask(view visible.View, snap *store.Snapshot, t *cluster.Task) swarm.Task {
	out := t.Clone().(*cluster.Task).Task
	out.Spec = cluster.WithShownDefaults(out.Spec)
	for i, a := range out.NetworksAttachments {
		if n, ok := store.Get[*cluster.Network](snap, a.Network.ID); ok {
			out.NetworksAttachments[i].Network = n.Clone().(*cluster.Network).Network
		}
	}
	return view.Task(snap, t, out)
}
