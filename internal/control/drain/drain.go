// Package drain answers two questions about a node's drain: what will go down, and whether the node can be switched
// off yet. It does no I/O.
package drain

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// maxListed is how many names a sentence lists.
const maxListed = 5

// Remains is what a drained node still has. Only without any can the node be switched off.
type Remains struct {
	// Tasks counts the tasks that have not ended.
	Tasks int
	// Leaving names the volumes that are moving, or are about to. Stuck names those that a task needs and that cannot
	// move, and Idle those that no task needs, which a drain leaves where they are.
	Leaving, Stuck, Idle []string
}

// FindRemains returns what is left on a drained node.
func FindRemains(snap *store.Snapshot, nodeID string) (r Remains) {
	for t := range snap.TasksByNode(nodeID) {
		if t.OccupiesNode() {
			r.Tasks++
		}
	}

	for _, v := range listVolumes(snap, nodeID) {
		switch {
		case v.Moving != nil:
			r.Leaving = append(r.Leaving, v.Name)
		case v.Stuck != "":
			r.Stuck = append(r.Stuck, v.Name)
		case isNeeded(snap, v):
			r.Leaving = append(r.Leaving, v.Name)
		case !cluster.IsAnchor(v.Name) || homes.IsInUse(snap, v): // otherwise it only records a former service's folder
			r.Idle = append(r.Idle, v.Name)
		}
	}

	// A volume that a replicated service mounts too is tracked, and goes where that service goes.
	tracked := slices.Concat(r.Leaving, r.Stuck, r.Idle)
	for _, name := range listGlobalVolumes(snap, nodeID) {
		if !slices.Contains(tracked, name) {
			r.Idle = append(r.Idle, name)
		}
	}
	return r
}

// listGlobalVolumes returns the volumes to which global services write on a node. The swarm does not track them.
func listGlobalVolumes(snap *store.Snapshot, nodeID string) (names []string) {
	node, exists := store.Get[*cluster.Node](snap, nodeID)
	for s := range store.List[*cluster.Service](snap) {
		if !exists || s.Spec.Mode.Global == nil || s.Spec.TaskTemplate.ContainerSpec == nil || !homes.Suits(node, s) {
			continue
		}

		for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			if m.Type == mount.TypeVolume && m.Source != "" && cluster.HoldsData(m) {
				names = append(names, m.Source)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// IsUnderWay reports whether tasks or volumes are still leaving the node by themselves.
func (r Remains) IsUnderWay() bool { return r.Tasks > 0 || len(r.Leaving) > 0 }

// ListStaying returns the volumes that stay on the node unless a person acts.
func (r Remains) ListStaying() []string { return slices.Concat(r.Stuck, r.Idle) }

func listVolumes(snap *store.Snapshot, nodeID string) []*cluster.Volume {
	volumes := slices.DeleteFunc(slices.Collect(snap.VolumesByHome(nodeID)), func(v *cluster.Volume) bool {
		return !homes.HoldsData(v)
	})
	slices.SortFunc(volumes, func(a, b *cluster.Volume) int { return cmp.Compare(a.Name, b.Name) })
	return volumes
}

// isNeeded reports whether a task runs with the volume or waits for it, which is what makes a drain move it.
// Unlike [homes.Needs], it leaves out a scheduled job, whose volume stays until the next run.
func isNeeded(snap *store.Snapshot, v *cluster.Volume) bool {
	return slices.ContainsFunc(homes.Uses(snap, v), func(next *cluster.Task) bool {
		tasks := slices.Collect(snap.TasksInSlot(next.ServiceID, next.Slot))
		return slices.ContainsFunc(tasks, func(t *cluster.Task) bool { return t.WantsToRun() && !t.Ended() })
	})
}

// Forecast returns a sentence for each service that a drain takes down or leaves short, and one for the volumes that
// stay behind. In snap the node is drained, and no planner has reacted yet.
func Forecast(snap *store.Snapshot, nodeID string, now time.Time) (warnings []string) {
	lost := findLostTasks(snap, nodeID, now)
	for _, name := range slices.Sorted(maps.Keys(lost)) {
		svc, _ := snap.ServiceByName(name)
		total := 0
		for t := range snap.TasksByService(svc.ID) {
			if homes.IsLive(t) {
				total++
			}
		}

		switch l := lost[name]; {
		case l.tasks >= total:
			warnings = append(warnings, fmt.Sprintf("%s goes down: %s.", name, l.reason))
		case svc.Spec.Mode.Global == nil: // a global service is meant to have one task fewer
			warnings = append(warnings, fmt.Sprintf("%s loses %d of %d tasks: %s.", name, l.tasks, total, l.reason))
		}
	}

	if idle := FindRemains(snap, nodeID).Idle; len(idle) > 0 {
		warnings = append(warnings, fmt.Sprintf("The data of %s stays on the node, because no task needs it now.",
			text.ListSome(idle, maxListed)))
	}
	return warnings
}

// loss counts the tasks of a service that no other node replaces, and has the reason of the first.
type loss struct {
	tasks  int
	reason string
}

// findLostTasks returns the losses by the name of their service.
func findLostTasks(snap *store.Snapshot, nodeID string, now time.Time) map[string]loss {
	lost := map[string]loss{}
	add := func(t *cluster.Task, reason string) {
		old := lost[t.ServiceName]
		lost[t.ServiceName] = loss{old.tasks + 1, cmp.Or(old.reason, reason)}
	}

	data := homes.Load(snap)
	var successors []*cluster.Task
	for t := range snap.TasksByNode(nodeID) {
		svc, exists := store.Get[*cluster.Service](snap, t.ServiceID)
		if !exists || !homes.IsLive(t) || t.IsSide() || svc.JobStatus != nil {
			continue
		}

		next := homes.NextTask(svc, t.Slot)
		if svc.Spec.Mode.Global != nil {
			add(next, "it is a global service, and runs on no other node")
		} else if err := checkDataCanLeave(snap, data, svc, t, now); err != nil {
			add(next, err.Error())
		} else {
			successors = append(successors, next)
		}
	}

	slices.SortFunc(successors, func(a, b *cluster.Task) int {
		return cmp.Or(cmp.Compare(a.ServiceName, b.ServiceName), cmp.Compare(a.Slot, b.Slot))
	})
	for i, reason := range placement.TryPlacing(snap, successors, now) {
		if reason != "" {
			add(successors[i], reason)
		}
	}
	return lost
}

// checkDataCanLeave returns an error if a task has volumes that no other node can take.
func checkDataCanLeave(
	snap *store.Snapshot,
	data *homes.Map,
	svc *cluster.Service,
	t *cluster.Task,
	now time.Time,
) error {
	for _, name := range homes.LeavingNames(snap, svc, t) {
		v := data.At(t.NodeID, name)
		if v == nil || !homes.HoldsData(v) {
			continue
		}

		g := data.GroupOf(v)
		g.Add(t)
		if g.CheckUnanchored() != nil {
			return errors.New("it uses a folder of this node")
		}

		canTake := func(n *cluster.Node) bool { return g.CheckTarget(n) == nil }
		if !slices.ContainsFunc(placement.NodesFor(snap, g.Tasks, now), canTake) {
			return fmt.Errorf("no other node can take its volume %s", name)
		}
	}
	return nil
}
