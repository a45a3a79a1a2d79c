package homes

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A person's own act wins: data that was put on a node by hand is used or left alone, and a volume that was removed
// does not come back from another node.

// leavesBehind reports whether a service's constraints send its tasks away from a volume that stays as it is: the
// service only visits the volume, or the node that they name has the service's own volume of that name.
func leavesBehind(snap *store.Snapshot, svc *cluster.Service, v *cluster.Volume) bool {
	if endsVisit(snap, svc, v) {
		return true
	}

	n := FindNamedNode(snap, svc, v)
	if n == nil {
		return false
	}

	// A foreign volume may be an empty one that a backup job has left there.
	own, exists := snap.VolumeAt(n.ID, v.Name)
	return exists && !own.HomeReport().Missing && !isForeign(own, svc)
}

// endsVisit reports whether a service's constraints exclude the home of a volume that is not the service's to move.
func endsVisit(snap *store.Snapshot, svc *cluster.Service, v *cluster.Volume) bool {
	return excludesNode(snap, svc, v.Home) && !claims(snap, svc, v)
}

// claims reports whether a volume follows a service's constraints. A stack claims what it has used first or writes to.
// Any other service claims what it has written to itself, which leaves out a removed service of the same name.
func claims(snap *store.Snapshot, svc *cluster.Service, v *cluster.Volume) bool {
	if len(v.Owners) == 0 {
		return true
	}

	stack := svc.Spec.Labels[cluster.LabelStack]
	if stack == "" {
		return slices.ContainsFunc(v.Users, func(u cluster.VolumeUser) bool {
			return u.Service == svc.Spec.Name && !u.At.Before(svc.CreatedAt) && writesTo(NextTask(svc, u.Slot), v.Name)
		})
	}

	isWriter := func(s *cluster.Service) bool {
		writesInSlot := func(u cluster.VolumeUser) bool { return writesTo(NextTask(s, u.Slot), v.Name) }
		return writesTo(NextTask(s, 1), v.Name) || slices.ContainsFunc(v.Users, writesInSlot)
	}
	return v.Owners[0] == cluster.StackOwner(stack) || slices.ContainsFunc(snap.StackServices(stack), isWriter)
}

// excludesNode reports whether one of a service's constraints rules out a node. Only the ID and the hostname of a
// removed node are known, and its removal alone must not send a task to another volume.
func excludesNode(snap *store.Snapshot, svc *cluster.Service, nodeID string) bool {
	placement := svc.Spec.TaskTemplate.Placement
	if placement == nil {
		return false
	}

	n, isMember := snap.Node(nodeID)
	if !isMember {
		n = &cluster.Node{}
		n.ID, n.Description.Hostname = nodeID, Hostname(snap, nodeID)
	}

	return slices.ContainsFunc(placement.Constraints, func(expr string) bool {
		c, err := cluster.ParseConstraint(expr)
		isKnown := isMember || c.Key == "node.id" || (c.Key == "node.hostname" && n.Description.Hostname != nodeID)
		return err == nil && isKnown && !c.Match(n)
	})
}

// FindNamedNode returns the only node that a service's constraints allow, if they exclude a volume's home, or nil. The
// tasks use that node's own volume if it has one, as in Swarm. In the mode "compose" and among companions a constraint
// always moves the data. There, a user must run `volume adopt` to replace it with that node's files.
func FindNamedNode(snap *store.Snapshot, svc *cluster.Service, v *cluster.Volume) (named *cluster.Node) {
	alwaysMoves := cluster.IsComposeMode(svc.Spec.Labels) || svc.Spec.Labels[cluster.LabelTogether] != ""
	if alwaysMoves || !excludesNode(snap, svc, v.Home) || !MayAdopt(snap, v) || snap.Swarm().IsRestoring() {
		return nil
	}

	for n := range store.List[*cluster.Node](snap) {
		if !Suits(n, svc) {
			continue
		}
		if named != nil {
			return nil
		}
		named = n
	}
	return named
}

// MayAdopt reports whether another node's files may take the place of the volume's data. They may not while replicas
// are all that is left of a lost volume, since the next copy would overwrite them.
func MayAdopt(snap *store.Snapshot, v *cluster.Volume) bool {
	hasLastCopies := IsLost(snap, v) && len(Recoverable(v)) > 0
	hasOtherWayOut := awaitsRestore(v) || laterHome(v) != "" || cluster.IsAnchor(v.Name)
	return snap.UpgradeIsFinished() && !hasLastCopies && !hasOtherWayOut
}

// FindReplaced returns the record whose data a volume on the node replaces if a user adopts it, or nil. That is the
// only one of its name that is lost, has to leave its home, or has failed to move to that node.
func FindReplaced(snap *store.Snapshot, n *cluster.Node, name string) *cluster.Volume {
	found := slices.DeleteFunc(slices.Collect(snap.VolumesByName(name)), func(v *cluster.Volume) bool {
		wasRefused := v.LastMove != nil && v.LastMove.Err != "" && v.LastMove.To == n.ID
		return !HoldsData(v) || (!IsLost(snap, v) && !MustMove(snap, v) && !wasRefused)
	})

	if len(found) != 1 || found[0].Home == n.ID || !MayAdopt(snap, found[0]) || Predecessor(snap, n, name) != nil {
		return nil
	}
	return found[0]
}

// DescribeObstacle says that a node has other files under a volume's name, with both ways to go on.
func DescribeObstacle(snap *store.Snapshot, nodeID, name string) string {
	return fmt.Sprintf("%[1]s has other files in a volume %[2]s. To use those: shoal volume adopt %[1]s %[2]s. "+
		"To delete them, so that the data can move: shoal --node %[1]s volume rm %[2]s", Hostname(snap, nodeID), name)
}

// FindLeftovers returns the volumes that must not take the place of one that a user has removed: its owners' others of
// that name, if no service that needs them has run with them.
func FindLeftovers(snap *store.Snapshot, removed *cluster.Volume) (leftovers []*cluster.Volume) {
	if !removed.HomeReport().Missing || len(removed.Users) == 0 || !snap.UpgradeIsFinished() {
		return nil
	}

	for v := range snap.VolumesByName(removed.Name) {
		isRelied := !isLeftOver(snap, v) && slices.ContainsFunc(Uses(snap, v), func(t *cluster.Task) bool {
			svc, _ := store.Get[*cluster.Service](snap, t.ServiceID)
			return !svc.CreatedAt.After(v.UsedAt)
		})
		if HoldsData(v) && !isRelied && slices.Equal(v.Owners, removed.Owners) {
			leftovers = append(leftovers, v)
		}
	}
	return leftovers
}

// wouldReplaceRemoved reports whether the task would get the volume only in place of one that a user has removed: no
// slot returns to it, or the service's constraints exclude its home and allow the node of the removed one.
func (m *Map) wouldReplaceRemoved(t *cluster.Task, v *cluster.Volume) bool {
	if v.RemovedOn == "" {
		return false
	}

	suits := func(nodeID string) bool {
		n, isMember := m.snap.Node(nodeID)
		return isMember && Suits(n, m.serviceOf(t))
	}
	returns := func(u cluster.VolumeUser) bool { return slotOfUser(u) == slotOf(t) || m.wanted[slotOfUser(u)] }
	return !slices.ContainsFunc(v.Users, returns) || (suits(v.RemovedOn) && !suits(v.Home))
}
