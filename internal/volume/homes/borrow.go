package homes

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// A service borrows a volume if it takes the data of another stack or service, as a backup job does with an external
// volume, or a second project that gives a volume the same name.
// After its first task, it is one of the volume's owners.

// isForeign reports whether the volume has owners, and the service's stack is not among them.
func isForeign(v *cluster.Volume, svc *cluster.Service) bool {
	return len(v.Owners) > 0 && !slices.Contains(v.Owners, cluster.DataOwner(&svc.Spec))
}

// findOnlyData returns the only one of the namesakes that holds data, or nil.
func findOnlyData(namesakes []*cluster.Volume) *cluster.Volume {
	withData := slices.DeleteFunc(slices.Clone(namesakes), func(v *cluster.Volume) bool { return !HoldsData(v) })
	if len(withData) != 1 {
		return nil
	}
	return withData[0]
}

// listBorrowable returns the foreign volumes among the namesakes that the service may take, or none if it has data of
// its own under that name. It takes one only if that is the only one.
func listBorrowable(snap *store.Snapshot, namesakes []*cluster.Volume, svc *cluster.Service) (list []*cluster.Volume) {
	for _, v := range namesakes {
		switch {
		case !HoldsData(v):
		case !isForeign(v, svc):
			return nil
		case mayBorrow(snap, v, svc):
			list = append(list, v)
		}
	}
	return list
}

// borrows reports whether the service takes v, which is one of the namesakes, from another stack or service.
func borrows(snap *store.Snapshot, namesakes []*cluster.Volume, v *cluster.Volume, svc *cluster.Service) bool {
	return slices.Equal(listBorrowable(snap, namesakes, svc), []*cluster.Volume{v})
}

// describeChoice returns why a task waits rather than add another volume to a name that other stacks have split, or "".
func (m *Map) describeChoice(t *cluster.Task, name string) string {
	var hosts []string
	for _, v := range listBorrowable(m.snap, m.byName[name], m.serviceOf(t)) {
		hosts = append(hosts, Hostname(m.snap, v.Home))
	}
	if len(hosts) < 2 || !m.SharesFiles(m.serviceOf(t)) {
		return ""
	}

	slices.Sort(hosts)
	return fmt.Sprintf("volume %s has different data on %s: name one node in deploy.placement.constraints",
		name, text.List(hosts))
}

// mayBorrow reports whether a service may take a foreign volume. Under Compose, a name means one volume on the host.
func mayBorrow(snap *store.Snapshot, v *cluster.Volume, svc *cluster.Service) bool {
	if !cluster.IsComposeMode(svc.Spec.Labels) || snap.PreviewOf(svc) != nil {
		return false
	}

	// A constraint that excludes the home asks for separate data, and must not move the other stack.
	if home, isMember := snap.Node(v.Home); isMember && !Suits(home, svc) {
		return false
	}

	// A database that has lost its own volume of that name must not start in the files of another.
	return !writesTo(NextTask(svc, 1), v.Name) || !hasRunWithNamesake(snap, svc, v)
}

// findSplitOff returns another stack's volume of that name which a new service like svc would share, or nil.
func (m *Map) findSplitOff(svc *cluster.Service, name string) *cluster.Volume {
	for _, v := range m.byName[name] {
		home, isMember := m.snap.Node(v.Home)
		isInReach := isMember && Suits(home, svc) && m.SharesFiles(svc)
		if HoldsData(v) && isForeign(v, svc) && IsInUse(m.snap, v) && isInReach {
			return v
		}
	}
	return nil
}

func hasRunWithNamesake(snap *store.Snapshot, svc *cluster.Service, v *cluster.Volume) bool {
	for t := range snap.TasksByService(svc.ID) {
		if HasRun(t) && t.NodeID != v.Home && slices.Contains(Names(t), v.Name) {
			return true
		}
	}
	return false
}

// findUntakenHome returns the home of an adopted or a foreign volume that the service's first task will take, or "".
func findUntakenHome(snap *store.Snapshot, svc *cluster.Service) string {
	if !svc.FollowsData(snap.Swarm()) {
		return ""
	}

	for _, name := range Names(NextTask(svc, 1)) {
		v := findOnlyData(slices.Collect(snap.VolumesByName(name)))
		if v != nil && (len(v.Owners) == 0 || (isForeign(v, svc) && mayBorrow(snap, v, svc))) {
			return v.Home
		}
	}
	return ""
}

// IsNeededOutside reports whether a service outside the stack of svc needs the volume.
func IsNeededOutside(snap *store.Snapshot, v *cluster.Volume, svc *cluster.Service) bool {
	return slices.ContainsFunc(Needs(snap, v), func(t *cluster.Task) bool {
		user, _ := store.Get[*cluster.Service](snap, t.ServiceID)
		return cluster.DataOwner(&user.Spec) != cluster.DataOwner(&svc.Spec)
	})
}

// FindForeignData returns a volume of that name which belongs to another stack or service, or nil if there is none or
// the service has data of its own.
func FindForeignData(snap *store.Snapshot, svc *cluster.Service, name string) (found *cluster.Volume) {
	for v := range snap.VolumesByName(name) {
		switch {
		case !HoldsData(v):
		case !isForeign(v, svc):
			return nil
		case found == nil, mayBorrow(snap, v, svc):
			found = v
		}
	}
	return found
}

// DescribeBorrowing completes a warning about a volume from [FindForeignData] with whether the service gets its data.
func DescribeBorrowing(snap *store.Snapshot, v *cluster.Volume, svc *cluster.Service) string {
	if !borrows(snap, slices.Collect(snap.VolumesByName(v.Name)), v, svc) {
		return fmt.Sprintf("to use that data, constrain %s to that node", svc.Spec.Name)
	}

	names := Names(NextTask(svc, 1))
	note := svc.Spec.Name + " runs there, and uses that data"
	for _, name := range names {
		other := findOnlyData(slices.Collect(snap.VolumesByName(name)))
		if other != nil && other.Home != v.Home && !isForeign(other, svc) {
			note = fmt.Sprintf("%s needs its other data on that node too: run 'shoal volume move %s %s'",
				svc.Spec.Name, Ref(snap, other), Hostname(snap, v.Home))
		}
	}

	if v.Settings.Copies > 0 && len(names) > 1 {
		note += ". To fail over, the volume then needs replicas of that service's other volumes too"
	}
	return note
}

// Elsewhere says where the swarm has the data of a volume that a node lacks.
type Elsewhere struct {
	// Hostnames is empty if the swarm has no such data.
	Hostnames []string
	// IsLost means that none of these nodes can provide it.
	IsLost bool
	// IsComposeMode means that the name stands for one volume in the whole swarm.
	IsComposeMode bool
}

// FindElsewhere returns the nodes that have the named volume's data, or none if the given node is among them.
func FindElsewhere(snap *store.Snapshot, name, nodeID string) Elsewhere {
	found := Elsewhere{IsLost: true}
	for v := range snap.VolumesByName(name) {
		if v.Home == nodeID {
			return Elsewhere{}
		}
		if HoldsData(v) {
			found.Hostnames = append(found.Hostnames, Hostname(snap, v.Home))
			found.IsLost = found.IsLost && IsLost(snap, v)
			found.IsComposeMode = found.IsComposeMode || isOfComposeMode(snap, v)
		}
	}

	slices.Sort(found.Hostnames)
	return found
}

// isOfComposeMode reports whether a service in the mode "compose" uses the volume. If none uses it, as after `down`,
// the stack's record stands in for that: a stack of Docker's client has none.
func isOfComposeMode(snap *store.Snapshot, v *cluster.Volume) bool {
	if uses := Uses(snap, v); len(uses) > 0 {
		return slices.ContainsFunc(uses, func(t *cluster.Task) bool { return cluster.IsComposeMode(t.Labels) })
	}

	_, name := v.Subject()
	stack, exists := store.Get[*cluster.Stack](snap, name)
	return exists && len(stack.Outcomes) > 0
}
