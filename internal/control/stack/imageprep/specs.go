package imageprep

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// PinDigest adds an image's digest and platforms to a template that lacks them. The result must equal that of Docker's
// client, or a change of clients would replace the tasks.
func PinDigest(t *swarm.TaskSpec, image *registry.DistributionInspect) {
	if _, digest := cluster.SplitDigest(t.ContainerSpec.Image); digest == "" {
		t.ContainerSpec.Image += "@" + image.Descriptor.Digest.String()
	}

	var platforms []swarm.Platform
	for _, p := range image.Platforms {
		platform := swarm.Platform{Architecture: p.Architecture, OS: p.OS}
		if strings.EqualFold(p.Architecture, "arm") { // nodes report variants, such as armv7l
			platform.Architecture = ""
		}
		if p.OS != "unknown" && p.Architecture != "unknown" && !slices.Contains(platforms, platform) {
			platforms = append(platforms, platform)
		}
	}

	if placement := cmp.Or(t.Placement, &swarm.Placement{}); len(platforms) > 0 && len(placement.Platforms) == 0 {
		placement.Platforms, t.Placement = platforms, placement
	}
}

// DescribeUnreadVolumes returns the warning for services whose images could not be asked for their volumes.
func DescribeUnreadVolumes(services []string) string {
	return fmt.Sprintf("the image of %s cannot be read, so the data of a VOLUME in it would not move with its task "+
		"to another node: name a volume for it", text.ListSome(services, 5))
}

// InheritSlotVolumes applies [cluster.LabelVolumesFrom]. The client has added the mounts that the files name. It
// changes the containers of the specs, and returns warnings.
func InheritSlotVolumes(snap *store.Snapshot, stack string, specs []swarm.ServiceSpec) (warnings []string, _ error) {
	all := control.StackSpecs(snap, stack)
	for _, spec := range specs {
		all[spec.Name] = spec
	}

	for _, inheritor := range specs {
		for _, entry := range strings.Fields(strings.ReplaceAll(inheritor.Labels[cluster.LabelVolumesFrom], ",", " ")) {
			name, mode, _ := strings.Cut(entry, ":")
			from, ok := all[stack+"_"+name]
			if !ok || !cluster.WantsSlotVolumes(&from) || from.Mode.Global != nil {
				return nil, apierr.Invalid(
					"%s cannot have the volumes of %s, which is missing, global or a job, or has %s=%s: "+
						"mount a named volume in both", inheritor.Name, name, cluster.LabelData, cluster.DataAny)
			}

			for _, m := range slices.Clone(from.TaskTemplate.ContainerSpec.Mounts) {
				switch {
				case cluster.IsSlotVolume(from.Name, m):
					m.Source, m.ReadOnly = strings.Replace(m.Source, "{{.Task.Slot}}", "1", 1), mode == "ro"
					inheritMount(&inheritor, m)
				case m.Type == mount.TypeVolume && m.Source == "":
					warnings = append(warnings, fmt.Sprintf(
						"%s does not get %s of %s, which each task has anew: name the volume",
						inheritor.Name, m.Target, name))
				}
			}
		}
	}
	return warnings, nil
}

// inheritMount adds a mount to a service, unless that names another source for the path.
func inheritMount(inheritor *swarm.ServiceSpec, m mount.Mount) {
	c := inheritor.TaskTemplate.ContainerSpec
	i := slices.IndexFunc(c.Mounts, func(own mount.Mount) bool { return path.Clean(own.Target) == path.Clean(m.Target) })
	if i < 0 {
		c.Mounts = append(c.Mounts, m)
	} else if cluster.IsSlotVolume(inheritor.Name, c.Mounts[i]) {
		c.Mounts = append(slices.Delete(c.Mounts, i, i+1), m)
	}
}
