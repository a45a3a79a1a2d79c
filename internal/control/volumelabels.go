package control

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// keepTemplate returns the template to store for an update. One that differs only in spelled-out defaults, its
// placement and its volumes' settings keeps the old form, so that no task restarts.
func keepTemplate(old, next swarm.TaskSpec) swarm.TaskSpec {
	if !sameTemplateWithDefaults(swarm.TaskSpec{Placement: old.Placement}, swarm.TaskSpec{Placement: next.Placement}) {
		old.Placement = next.Placement
	}

	// A restart keeps the old form too. Otherwise it would count as a change, and cost the containers their files.
	restarted := old
	cluster.RequestRestart(&restarted)
	if restarted.ForceUpdate == next.ForceUpdate {
		old = restarted
	}

	switch {
	case sameTemplateWithDefaults(old, next):
		return old
	case !sameTemplateWithDefaults(cluster.WithoutVolumeSettings(old), cluster.WithoutVolumeSettings(next)):
		return next
	}

	container := *old.ContainerSpec
	container.Mounts = slices.Clone(container.Mounts)
	for i, m := range next.ContainerSpec.Mounts {
		container.Mounts[i].VolumeOptions = m.VolumeOptions
	}

	old.ContainerSpec = &container
	return old
}
