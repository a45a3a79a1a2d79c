package homes

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A service borrows a volume if it takes the data of another stack or service, as a backup job does with an external
// volume. After its first task, it is one of the volume's owners.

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

// mayBorrow reports whether a service takes a foreign volume that is the only one of its name.
func mayBorrow(snap *store.Snapshot, v *cluster.Volume, svc *cluster.Service) bool {
	if !cluster.IsComposeMode(svc.Spec.Labels) || snap.PreviewOf(svc) != nil {
		return false
	}

	// A constraint that excludes the home asks for separate data, and must not move the other stack.
	if home, isMember := snap.Node(v.Home); isMember && !Suits(home, svc) {
		return false
	}

	// A database that has lost its own volume of that name must not start in the files of another.
	next := NextTask(svc, 1)
	if writesTo(next, v.Name) && hasRunWithNamesake(snap, svc, v) {
		return false
	}

	// Two stacks that both declare a name have not asked to share. A renamed project takes what it has left behind.
	for name, m := range Mounts(next) {
		if name == v.Name {
			isDeclared := m.VolumeOptions != nil && m.VolumeOptions.Labels[cluster.LabelStack] != ""
			return !isDeclared || !IsInUse(snap, v)
		}
	}
	return false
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
		case found == nil:
			found = v
		}
	}
	return found
}

// DescribeBorrowing completes a warning about a volume from [FindForeignData] with whether the service gets its data.
func DescribeBorrowing(snap *store.Snapshot, v *cluster.Volume, svc *cluster.Service) string {
	if findOnlyData(slices.Collect(snap.VolumesByName(v.Name))) == nil || !mayBorrow(snap, v, svc) {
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

// FindElsewhere returns the hostnames of the nodes that have the named volume's data, or nil if the given node is among
// them.
func FindElsewhere(snap *store.Snapshot, name, nodeID string) (hostnames []string) {
	for v := range snap.VolumesByName(name) {
		if v.Home == nodeID {
			return nil
		}
		if HoldsData(v) {
			hostnames = append(hostnames, Hostname(snap, v.Home))
		}
	}

	slices.Sort(hostnames)
	return hostnames
}
