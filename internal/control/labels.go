package control

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

// labelWarnings names the labels of a service, its containers and its volumes that look like Shoal's but have no
// effect, so that no user counts on a route or on copies that never come.
func labelWarnings(s *cluster.Service) []string {
	container := s.Spec.TaskTemplate.ContainerSpec
	warnings := slices.Concat(
		cluster.LabelWarnings(s.Spec.Labels, cluster.OnService, "service "+s.Spec.Name),
		cluster.LabelWarnings(container.Labels, cluster.OnContainer, "the containers of "+s.Spec.Name),
		valueWarnings(s))

	for _, m := range container.Mounts {
		labels := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Labels
		volume := "volume " + cmp.Or(m.Source, m.Target)
		warnings = append(warnings, cluster.LabelWarnings(labels, cluster.OnVolume, volume)...)
	}

	return warnings
}

// valueWarnings names the service's labels that are valid and in their place, and still do nothing.
func valueWarnings(s *cluster.Service) (warnings []string) {
	warn := func(name, reason string) {
		if value, ok := s.Spec.Labels[name]; ok {
			warnings = append(warnings,
				fmt.Sprintf("label %s=%s has no effect on service %s: %s", name, value, s.Spec.Name, reason))
		}
	}

	if s.Spec.Labels[cluster.LabelAlert] == "" {
		warn(cluster.LabelAlert, "it takes on or off")
	}

	const shared = "shoal.shared"
	if _, err := strconv.ParseBool(cmp.Or(s.Spec.Labels[shared], "true")); err != nil {
		warn(shared, "it takes true or false")
	}

	if len(s.Spec.TaskTemplate.ContainerSpec.Mounts) == 0 {
		warn(homes.LabelOverlap, "it mounts nothing")
	}

	return warnings
}
