package datasafety

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Each new task brings its own version of the project's files into a lasting folder, even if it only reads them. If the
// services of one such folder had different versions, all would run the code of whichever task has started last.
// The exception is a version in [cluster.OutdatedFiles].

// FindContestedVolume returns a seeded volume into which the tasks of two templates bring different files, or "".
func FindContestedVolume(a, b *swarm.TaskSpec) string {
	return cmp.Or(ListContestedVolumes(a, b)...)
}

// ListContestedVolumes returns all volumes of which [FindContestedVolume] returns the first.
func ListContestedVolumes(a, b *swarm.TaskSpec) (names []string) {
	for _, d := range cluster.ListDeliveries(a) {
		if theirs := findImageFor(b, d); theirs != "" && theirs != d.Image && !slices.Contains(names, d.Volume) {
			names = append(names, d.Volume)
		}
	}
	return names
}

// FindReseededVolume returns a seeded volume of a service that has other files than the service's own, or "". Those of
// the container that was created last count, even if it has failed or never started.
func FindReseededVolume(snap *store.Snapshot, s *cluster.Service) string {
	stack := snap.StackOf(s)
	if stack == nil || stack.Rollout == nil {
		return ""
	}

	tasks := slices.Collect(snap.AllTasksOf(s.ID))
	for _, c := range stack.Rollout.Changes {
		tasks = slices.AppendSeq(tasks, snap.AllTasksOf(c.ID))
	}

	for _, own := range cluster.ListDeliveries(&s.Spec.TaskTemplate) {
		var lastOwn, lastOther time.Time
		for _, t := range tasks {
			switch seed := findImageFor(&t.Spec, own); {
			case seed == "", !hasHadContainer(t):
			case seed == own.Image && t.CreatedAt.After(lastOwn):
				lastOwn = t.CreatedAt
			case seed != own.Image && t.CreatedAt.After(lastOther):
				lastOther = t.CreatedAt
			}
		}
		if !lastOther.IsZero() && !lastOther.Before(lastOwn) {
			return own.Volume
		}
	}
	return ""
}

func hasHadContainer(t *cluster.Task) bool {
	return t.HasStarted() || t.Writes() != nil || t.Status.ContainerStatus != nil
}

// findImageFor returns the image that a template's tasks copy to the volume and subpath of a delivery, or "".
func findImageFor(t *swarm.TaskSpec, delivery cluster.FolderDelivery) string {
	for _, d := range cluster.ListDeliveries(t) {
		if d.Volume == delivery.Volume && d.Subpath == delivery.Subpath {
			return d.Image
		}
	}
	return ""
}

// AgreeOnVolume reports whether the tasks of two templates copy files to the same paths in a volume, and the same files
// to each.
func AgreeOnVolume(a, b *swarm.TaskSpec, volume string) bool {
	return SharesDelivery(a, b, volume) && !slices.Contains(ListContestedVolumes(a, b), volume)
}

// SharesDelivery reports whether the tasks of two templates copy files to the same path in a volume.
func SharesDelivery(a, b *swarm.TaskSpec, volume string) bool {
	return slices.ContainsFunc(cluster.ListDeliveries(a), func(d cluster.FolderDelivery) bool {
		return d.Volume == volume && findImageFor(b, d) != ""
	})
}

func listMounts(t *swarm.TaskSpec) []mount.Mount {
	return cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{}).Mounts
}
