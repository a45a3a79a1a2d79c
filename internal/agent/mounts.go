package agent

import (
	"context"
	"path"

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

// listFolders returns Owned and Fills of a task's engine.Spec. On the user's machine, a relative source is theirs.
func listFolders(t *cluster.Task) (owned []string, fills map[string]string) {
	for _, m := range t.Spec.ContainerSpec.Mounts {
		mayHavePrivateFiles := m.Type == mount.TypeImage && cluster.IsComposeMode(t.Labels)
		if (!m.ReadOnly || mayHavePrivateFiles) && cluster.IsFromFolder(t.Labels[cluster.LabelStack], m) {
			owned = append(owned, path.Clean(m.Target))
		}

		if from := cluster.FilledFrom(m); from != "" {
			if fills == nil {
				fills = map[string]string{}
			}
			fills[path.Clean(m.Target)] = from
		}
	}
	return owned, fills
}
