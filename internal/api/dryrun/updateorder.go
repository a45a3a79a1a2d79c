package dryrun

import (
	"slices"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// describeUpdateOrder returns a note if only unnamed volumes keep a service from updates without downtime. An image's
// VOLUME is not in the Compose file, so nothing else tells the user why requests fail during an update.
func describeUpdateOrder(after *store.Snapshot, change shoalapi.DryRunChange) []string {
	svc, exists := store.Get[*cluster.Service](after, change.ID)
	getsNewTasks := change.Action == "create" || change.Tasks.Replaced > 0
	if !exists || !getsNewTasks {
		return nil
	}

	paths := cluster.SlotVolumePaths(svc.Spec.Name, &svc.Spec.TaskTemplate)
	if len(paths) == 0 {
		return nil
	}

	without := cluster.CloneSpec(&svc.Spec)
	c := without.TaskTemplate.ContainerSpec
	c.Mounts = slices.DeleteFunc(c.Mounts, func(m mount.Mount) bool { return cluster.IsSlotVolume(svc.Spec.Name, m) })
	if cluster.UpdateOrderOf(without) == cluster.UpdateOrderOf(&svc.Spec) {
		return nil
	}

	return []string{"updates are stop-first, because of the image's VOLUME or the anonymous volume at " +
		text.List(paths) + "; see 'shoal docs rolling-updates'"}
}
