package homes

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Needs returns those of [Uses] that will run without a user's doing. A slot that was scaled away or whose job is
// complete stays bound to its data, but does not need it.
func Needs(snap *store.Snapshot, v *cluster.Volume) []*cluster.Task {
	return slices.DeleteFunc(Uses(snap, v), func(next *cluster.Task) bool { return !isSlotNeeded(snap, next) })
}

// isSlotNeeded reports whether the slot has a task or may get one, because its service is scheduled or short of tasks.
func isSlotNeeded(snap *store.Snapshot, next *cluster.Task) bool {
	for t := range snap.TasksInSlot(next.ServiceID, next.Slot) {
		if wantsData(t) {
			return true
		}
	}

	filled := map[int]bool{}
	for t := range snap.TasksByService(next.ServiceID) {
		if wantsData(t) {
			filled[t.Slot] = true
		}
	}

	svc, _ := store.Get[*cluster.Service](snap, next.ServiceID)
	return svc.Schedule != nil || svc.Spec.Mode.Replicated != nil && uint64(len(filled)) < svc.Replicas()
}

// wantsData reports whether the task runs with its slot's volumes, or is meant to.
func wantsData(t *cluster.Task) bool {
	return t.WantsToRun() && (t.JobIteration == nil || t.Status.State != swarm.TaskStateComplete)
}

// isAwaited reports whether a task without a node is to take the volume, to which its slot need not be bound.
func isAwaited(snap *store.Snapshot, v *cluster.Volume) bool {
	var m *Map
	for t := range snap.WaitingTasks(swarm.TaskStatePending) {
		if t.NodeID != "" || !wantsData(t) || !slices.Contains(Names(t), v.Name) || !Follows(snap, t) {
			continue
		}

		if m == nil {
			m = Load(snap)
		}
		if slices.Contains(m.Resolve(t).Volumes, m.At(v.Home, v.Name)) {
			return true
		}
	}

	return false
}

// IsInUse reports whether a service still mounts the volume, even if it no longer follows it.
func IsInUse(snap *store.Snapshot, v *cluster.Volume) bool {
	return slices.ContainsFunc(v.Users, func(u cluster.VolumeUser) bool {
		svc, ok := snap.ServiceByName(u.Service)
		return ok && nextTaskWith(svc, u.Slot, v.Name) != nil
	})
}

// IsScaledAway reports whether the volume is bound only to slots above their services' number of replicas. A task may
// still run in such a slot, if a lower one is empty.
func IsScaledAway(snap *store.Snapshot, v *cluster.Volume) bool {
	remains := func(t *cluster.Task) bool {
		svc, _ := store.Get[*cluster.Service](snap, t.ServiceID)
		return svc.Spec.Mode.Replicated == nil || svc.Replicas() == 0 || uint64(t.Slot) <= svc.Replicas()
	}

	uses := Uses(snap, v)
	return len(uses) > 0 && !slices.ContainsFunc(uses, remains)
}

// isLeftOver reports whether a user may be advised to forget the volume. That of a service scaled to 0 is not.
func isLeftOver(snap *store.Snapshot, v *cluster.Volume) bool {
	return len(Uses(snap, v)) == 0 || IsScaledAway(snap, v) && len(Needs(snap, v)) == 0
}

// MountsVolume reports whether the service mounts the volume's name, and has run with the data or is among its owners.
func MountsVolume(svc *cluster.Service, v *cluster.Volume) bool {
	if !HasVolumes(&svc.Spec.TaskTemplate) {
		return false
	}

	for _, u := range v.Users {
		if u.Service == svc.Spec.Name && slices.Contains(Names(NextTask(svc, u.Slot)), v.Name) {
			return true
		}
	}

	return slices.Contains(v.Owners, cluster.DataOwner(&svc.Spec)) && slices.Contains(Names(NextTask(svc, 1)), v.Name)
}
