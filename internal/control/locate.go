package control

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/volume/homes"
)

// minIDPrefix is the shortest ID prefix that matches a task or container on another node. It is the length that
// clients print. A shorter prefix, meant for a local container, must not match a remote one.
const minIDPrefix = 12

// TaskLocation identifies a task's container and its node.
type TaskLocation struct {
	NodeID      string
	TaskID      string
	ContainerID string
}

// LocateNode resolves a node's ID, name or unique ID prefix. Without a leader it uses the local replica.
func (c *Control) LocateNode(ctx context.Context, ref string) (id, name string, err error) {
	_, snap, err := c.ReadSnapshot(AllowStale(ctx, new(atomic.Bool)))
	if err != nil {
		return "", "", err
	}

	n, err := findRecord(snap, "node", ref, nodeName)
	if err != nil {
		return "", "", err
	}

	return n.ID, NodeDisplayName(snap, n.ID), nil
}

// NodeDisplayName returns a node's hostname, or its ID if the hostname is unknown.
func NodeDisplayName(snap *store.Snapshot, id string) string {
	if n, ok := store.Get[*cluster.Node](snap, id); ok && nodeName(n) != "" {
		return nodeName(n)
	}
	return id
}

// LocateTask finds the task container that ref names. ref is one of:
//   - SERVICE.SLOT, for the slot's running task or else its latest task with a container; if that task's node is
//     down, for its replacement
//   - SERVICE.SLOT.TASK, the name of a task's container
//   - a container ID or, if byTask is set, a task ID, in full or as a prefix of at least 12 characters
//   - a service's container_name
//
// The error is NotFound if no task matches, and Conflict if the task has no container yet. Without a leader it uses
// the local replica.
func (c *Control) LocateTask(ctx context.Context, ref string, byTask bool) (TaskLocation, error) {
	_, snap, err := c.ReadSnapshot(AllowStale(ctx, new(atomic.Bool)))
	if err != nil {
		return TaskLocation{}, err
	}

	t, err := findContainer(visible.To(ctx), snap, ref, byTask)
	if errdefs.IsNotFound(err) {
		t, err = findByContainerName(visible.To(ctx), snap, ref)
	}
	if err != nil {
		return TaskLocation{}, err
	}

	if containerID(t) == "" {
		text := fmt.Sprintf("task %s has no container: it is %s", taskName(t), t.Status.State)
		if t.Status.Err != "" {
			text += ": " + t.Status.Err
		}

		return TaskLocation{}, errdefs.ErrConflict.WithMessage(text)
	}

	return TaskLocation{t.NodeID, t.ID, containerID(t)}, nil
}

func containerID(t *cluster.Task) string {
	if s := t.Status.ContainerStatus; s != nil && t.NodeID != "" {
		return s.ContainerID
	}
	return ""
}

// findTask looks up a task as Docker does, and then by the names that [Control.LocateTask] accepts.
func findTask(ctx context.Context, snap *store.Snapshot, ref string) (*cluster.Task, error) {
	t, err := findVisible(ctx, snap, "task", ref, taskName)
	if errdefs.IsNotFound(err) {
		if found, err := findContainer(visible.To(ctx), snap, ref, false); err == nil {
			return found, nil
		}
	}

	return t, err
}

func findContainer(view visible.View, snap *store.Snapshot, ref string, byTask bool) (*cluster.Task, error) {
	errNotFound := errdefs.ErrNotFound.WithMessage("No such container: " + ref)
	if dot := strings.LastIndexByte(ref, '.'); dot >= 0 {
		if t, ok := visible.Get[*cluster.Task](view, snap, ref[dot+1:]); ok && taskName(t) == ref {
			return t, nil
		}

		var best *cluster.Task
		service := strings.TrimSuffix(ref[:dot], "."+string(cluster.SidePreStart))
		if s, ok := snap.ServiceByName(service); ok && view.Sees(snap, s) {
			for t := range snap.AllTasksOf(s.ID) {
				if t.Name() == ref && (best == nil || isBetterMatch(t, best)) {
					best = t
				}
			}
		}

		if best == nil {
			return nil, errNotFound
		}

		return skipLostTask(snap, best), nil
	}

	if len(ref) < minIDPrefix {
		return nil, errNotFound
	}

	var found *cluster.Task
	for t := range visible.List[*cluster.Task](view, snap) {
		switch id := containerID(t); {
		case id == ref || byTask && t.ID == ref:
			return t, nil
		case !strings.HasPrefix(id, ref) && !(byTask && strings.HasPrefix(t.ID, ref)): // no match
		case found != nil:
			return nil, invalidArgument("Multiple IDs found with provided prefix: %s", ref)
		default:
			found = t
		}
	}

	if found == nil {
		return nil, errNotFound
	}

	return found, nil
}

// skipLostTask returns the task that has taken t's slot if t's node is down, and otherwise t.
func skipLostTask(snap *store.Snapshot, t *cluster.Task) *cluster.Task {
	claim, ok := store.Get[*cluster.Claim](snap, t.SlotClaim())
	if !ok || homes.IsUp(snap, t.NodeID) {
		return t
	}

	if owner, ok := store.Get[*cluster.Task](snap, claim.Owner); ok {
		return owner
	}
	return t
}

// isBetterMatch reports whether t is a better match than other for a reference to their slot. A running task wins,
// then one with a container, then the latest.
func isBetterMatch(t, other *cluster.Task) bool {
	rank := func(t *cluster.Task) int {
		switch {
		case t.Status.State == swarm.TaskStateRunning && t.WantsToRun():
			return 3
		case t.Status.State == swarm.TaskStateRunning:
			return 2
		case containerID(t) != "":
			return 1
		}

		return 0
	}

	if a, b := rank(t), rank(other); a != b {
		return a > b
	}

	return t.CreatedAt.After(other.CreatedAt)
}
