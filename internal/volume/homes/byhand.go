package homes

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A person's own act wins: data that was put on a node by hand is used or left alone, and a volume that was removed
// does not come back from another node.

// FindNamedNode returns the only node that the constraints of the group's services leave, or nil. If a person has also
// filled the volumes there, the tasks use those, as in Swarm. In the mode "compose" a constraint moves the data, so
// only `volume adopt` says that such files are meant to replace it.
func (g *Group) FindNamedNode() *cluster.Node {
	isComposeMode := func(svc *cluster.Service) bool { return cluster.IsComposeMode(svc.Spec.Labels) }
	if slices.ContainsFunc(g.services, isComposeMode) {
		return nil
	}

	hasConstraints := slices.ContainsFunc(g.services, func(svc *cluster.Service) bool {
		p := svc.Spec.TaskTemplate.Placement
		return p != nil && len(p.Constraints) > 0
	})

	var suitable []*cluster.Node
	for n := range store.List[*cluster.Node](g.homes.snap) {
		if !slices.ContainsFunc(g.services, func(svc *cluster.Service) bool { return !Suits(n, svc) }) {
			suitable = append(suitable, n)
		}
	}

	if !hasConstraints || len(suitable) != 1 || suitable[0].ID == g.Home() {
		return nil
	}
	return suitable[0]
}

// MayAdopt reports whether a move of [cluster.SourceTarget] may replace the volume's data. It may not while replicas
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
