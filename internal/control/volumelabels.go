package control

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// keepTemplate returns the template to store for an update. One that differs only in spelled-out defaults, its
// placement, the order of its variables and its volumes' settings keeps the old form, so that no task restarts.
func keepTemplate(old, next swarm.TaskSpec) swarm.TaskSpec {
	next = keepOrderOfVariables(old, next)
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

// keepOrderOfVariables returns next with the variables in the order of old, if both have the same ones. Docker's client
// shuffles them with each --env-add, while a deploy sorts them.
func keepOrderOfVariables(old, next swarm.TaskSpec) swarm.TaskSpec {
	if old.ContainerSpec == nil || next.ContainerSpec == nil {
		return next
	}

	if slices.Equal(sortVariables(old.ContainerSpec.Env), sortVariables(next.ContainerSpec.Env)) {
		container := *next.ContainerSpec
		container.Env = old.ContainerSpec.Env
		next.ContainerSpec = &container
	}
	return next
}

// sortVariables returns variables in the order of their names. Those of one name keep theirs, since the last one wins.
func sortVariables(env []string) []string {
	return slices.SortedStableFunc(slices.Values(env), func(a, b string) int {
		nameOfA, _, _ := strings.Cut(a, "=")
		nameOfB, _, _ := strings.Cut(b, "=")
		return strings.Compare(nameOfA, nameOfB)
	})
}
