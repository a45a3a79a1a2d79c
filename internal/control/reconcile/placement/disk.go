package placement

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// anySlot stands for all slots of a service.
const anySlot = -1

// fullOwnerAmong returns a node that only its nearly full disk rejects, and whose own task t is, or nil. Refusing such
// a task would free no space, and take the service down.
func (pl *placer) fullOwnerAmong(allowed []*candidate, t *cluster.Task) *candidate {
	if !pl.hasFullNodes {
		return nil
	}

	for _, id := range pl.ownersOf(t) {
		if found := onlyNode(allowed, id); len(found) > 0 && pl.failingFilter(found[0].asOwner()) == noFilter {
			return found[0]
		}
	}
	return nil
}

// asOwner returns the node as its own tasks see it.
func (c candidate) asOwner() *candidate {
	c.blocked = c.blockedOwn
	return &c
}

// ownersOf returns the full nodes that have had a task of t's slot. For a step or a canary, without which an update
// cannot go on, and for a one-off command, any slot counts. After a restore, every node does.
func (pl *placer) ownersOf(t *cluster.Task) []string {
	if pl.isStartedByRestore(t) {
		var all []string
		for _, c := range pl.candidates {
			all = append(all, c.ID)
		}
		return all
	}

	if pl.counts.owners == nil {
		owners := map[int][]string{}
		for had := range pl.nodes.snap.TasksByService(t.ServiceID) {
			n := pl.nodes.findNode(had.NodeID)
			hasBeenThere := had.OccupiesNode() || !had.RunningAt.IsZero() || !had.Global // that names its node early
			if n != nil && n.DiskFull > 0 && hasBeenThere && !(had.Moving && had.WantsToRun()) {
				owners[had.Slot] = append(owners[had.Slot], n.ID)
				owners[anySlot] = append(owners[anySlot], n.ID)
			}
		}

		// A stop on purpose has deleted the tasks.
		if svc, exists := store.Get[*cluster.Service](pl.nodes.snap, t.ServiceID); exists {
			for _, had := range svc.StoppedOn {
				if n := pl.nodes.findNode(had.Node); n != nil && n.DiskFull > 0 {
					owners[had.Slot] = append(owners[had.Slot], n.ID)
					owners[anySlot] = append(owners[anySlot], n.ID)
				}
			}
		}
		pl.counts.owners = owners
	}

	if t.IsSide() || t.IsCanary() {
		return pl.counts.owners[anySlot]
	}
	return pl.counts.owners[t.Slot]
}

// isStartedByRestore reports whether a task takes the place of those that a restore of its stack has stopped. The
// restored revision may have services and slots that no node has had, such as a database under its former name.
func (pl *placer) isStartedByRestore(t *cluster.Task) bool {
	stack, _ := store.Get[*cluster.Stack](pl.nodes.snap, t.Labels[cluster.LabelStack])
	restore := stack.ActiveRestore()
	return restore != nil && restore.HasSwapped()
}
