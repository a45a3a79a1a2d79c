package build

import (
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/internal/cluster"
)

// checkBases refuses a FROM that names what the stack builds for another service. No node has a build under that name,
// so the builder would take whatever a registry has.
func checkBases(stack *compose.Stack, section *compose.Build, n *needs) error {
	for _, base := range n.bases {
		name := cluster.ImageName(base)
		if name == "" || name == cluster.ImageName(section.Image) { // its own name means the registry's image
			continue
		}

		for _, other := range stack.Builds() {
			image := other.Image
			if image == "" || cluster.IsSwarmImage(image) {
				image = stack.Name + "-" + other.Service // as Compose names it
			}

			if other != section && !other.IsIgnored && cluster.ImageName(image) == name {
				return errorAt(section.Position(), section, "FROM %s names the image of service %s, which a build "+
					"cannot use: make the two stages of one Dockerfile, and choose with build.target",
					base, other.Service)
			}
		}
	}

	return nil
}

// adviseOnSwarmImage returns the way out if a build's failure is about an image of the swarm, and otherwise "". A
// builder fetches none.
func (j *Job) adviseOnSwarmImage(message, node string) string {
	if j.IsRemote() {
		return ""
	}

	images := j.folder.needs.images
	i := slices.IndexFunc(images, func(ref string) bool {
		return cluster.IsSwarmImage(ref) && strings.Contains(message, ref)
	})
	if i < 0 {
		return ""
	}

	return fmt.Sprintf("a build does not fetch %[1]s from the swarm: make it a stage of this Dockerfile; "+
		"an admin may instead run 'shoal --node %[2]s pull %[1]s' and build without --pull", images[i], node)
}
