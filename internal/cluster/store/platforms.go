package store

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// TaskPlatforms returns the platforms on which a task can run, or nil for any: those in its spec, else those of its
// image if that is pinned to one of the swarm's.
func (s *Snapshot) TaskPlatforms(t *swarm.TaskSpec) []swarm.Platform {
	if t.Placement != nil && len(t.Placement.Platforms) > 0 {
		return t.Placement.Platforms
	}
	if t.ContainerSpec == nil {
		return nil
	}

	img, ok := Get[*cluster.Image](s, cluster.SwarmImageID(t.ContainerSpec.Image))
	if !ok {
		return nil
	}

	platforms := img.Platforms()
	for i := range platforms {
		if platforms[i].Architecture == "arm" { // nodes report it under several names, so Docker's client drops it too
			platforms[i].Architecture = ""
		}
	}
	return platforms
}

// NodePlatforms returns each platform that a node has reported, including nodes that are down or drained.
func (s *Snapshot) NodePlatforms() (platforms []swarm.Platform) {
	for n := range List[*cluster.Node](s) {
		if p := n.Description.Platform; p.Architecture != "" && !slices.Contains(platforms, p) {
			platforms = append(platforms, p)
		}
	}
	return platforms
}
