package control

import (
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
)

// findByContainerName returns a task of the service whose [cluster.LabelContainerName] is name. Several stacks may
// use one name, which then stands for none of them.
func findByContainerName(view visible.View, snap *store.Snapshot, name string) (*cluster.Task, error) {
	var found *cluster.Task
	var candidates []string
	for s := range visible.List[*cluster.Service](view, snap) {
		if name == "" || s.Spec.Labels[cluster.LabelContainerName] != name {
			continue
		}
		if t := findFirstReplica(snap, s); t != nil {
			found, candidates = t, append(candidates, t.Name())
		}
	}

	switch len(candidates) {
	case 0:
		return nil, errdefs.ErrNotFound.WithMessage("No such container: " + name)
	case 1:
		return skipLostTask(snap, found), nil
	}

	slices.Sort(candidates)
	return nil, invalidArgument("several services have the container_name %s: choose between %s",
		name, text.List(candidates))
}

// findFirstReplica returns the best match among the tasks of a service's lowest slot in use, or nil.
func findFirstReplica(snap *store.Snapshot, s *cluster.Service) (best *cluster.Task) {
	for t := range snap.TasksByService(s.ID) {
		var isBetter bool
		switch {
		case best == nil:
			isBetter = true
		case t.Slot != best.Slot && t.WantsToRun() && best.WantsToRun():
			isBetter = t.Slot < best.Slot
		default:
			isBetter = isBetterMatch(t, best)
		}

		if isBetter {
			best = t
		}
	}
	return best
}
