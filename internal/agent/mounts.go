package agent

import (
	"context"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
)

// waitForMountedImages gets the images that the task mounts, unless the node has them.
func (r *runner) waitForMountedImages(taskCtx context.Context, t *cluster.Task) error {
	for _, m := range t.Spec.ContainerSpec.Mounts {
		if m.Type != mount.TypeImage {
			continue
		}

		if err := r.waitForSwarmImage(taskCtx, m.Source); err != nil {
			return err
		}
	}

	return nil
}
