package placement

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// findPlatforms returns the platforms on which a task can run, or nil for any: those in its spec, else those of its
// image if that is pinned to one of the swarm's.
func findPlatforms(snap *store.Snapshot, t *swarm.TaskSpec) []swarm.Platform {
	if t.Placement != nil && len(t.Placement.Platforms) > 0 {
		return t.Placement.Platforms
	}

	img, ok := store.Get[*cluster.Image](snap, swarmImageID(t))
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

func swarmImageID(t *swarm.TaskSpec) string {
	if t.ContainerSpec == nil {
		return ""
	}
	return cluster.SwarmImageID(t.ContainerSpec.Image)
}
