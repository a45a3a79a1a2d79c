package control

import (
	"fmt"
	"path"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
)

// Docker's client knows no modes. Its deploy drops [cluster.LabelCompatMode], and turns what has
// become of a relative bind into a bind of a path on its own machine.

func losesComposeMode(s, old *cluster.Service) bool {
	return old != nil && old.Spec.Labels[cluster.LabelCompatMode] != "" && s.Spec.Labels[cluster.LabelCompatMode] == ""
}

// checkComposeModeKept refuses such a deploy if it would hide the data of a relative bind that has become a volume.
func checkComposeModeKept(s, old *cluster.Service) error {
	if !losesComposeMode(s, old) {
		return nil
	}

	for _, was := range old.Spec.TaskTemplate.ContainerSpec.Mounts {
		if was.Type != mount.TypeVolume || !cluster.IsFromFolder(old.Spec.Labels[cluster.LabelStack], was) {
			continue
		}

		for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
			if m.Type == mount.TypeBind && path.Clean(m.Target) == path.Clean(was.Target) {
				return refusal("%s has its data in the volume %s, which a bind of %s would not show: "+
					"deploy with 'shoal deploy', or name that volume",
					s.Spec.Name, was.Source, m.Source)
			}
		}
	}

	return nil
}

// composeModeWarnings warns if a service has lost the mode "compose". old may be nil.
func composeModeWarnings(s, old *cluster.Service) []string {
	if !losesComposeMode(s, old) {
		return nil
	}
	return []string{fmt.Sprintf("%s leaves the compatibility mode compose: ./ files are not copied, "+
		"and container_name, links and security_opt are ignored; to undo that, deploy with --mode compose",
		s.Spec.Name)}
}
