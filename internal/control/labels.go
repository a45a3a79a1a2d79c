package control

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
)

// labelWarnings names the labels of a service, its containers and its volumes that look like Shoal's but have no
// effect, so that no user counts on a route or on copies that never come.
func labelWarnings(s *cluster.Service) []string {
	container := s.Spec.TaskTemplate.ContainerSpec
	warnings := slices.Concat(
		cluster.LabelWarnings(s.Spec.Labels, cluster.OnService, "service "+s.Spec.Name),
		cluster.LabelWarnings(container.Labels, cluster.OnContainer, "the containers of "+s.Spec.Name))

	for _, m := range container.Mounts {
		labels := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels
		volume := "volume " + cmp.Or(m.Source, m.Target)
		warnings = append(warnings, cluster.LabelWarnings(labels, cluster.OnVolume, volume)...)
	}

	return warnings
}
