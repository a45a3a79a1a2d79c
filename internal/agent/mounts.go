package agent

import (
	"cmp"
	"context"
	"path"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
)

// folderTimeout bounds the update of one lasting folder, which may get a million files.
const folderTimeout = time.Hour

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

// listOwnedCopies returns Owned of a task's engine.Spec. On the user's machine, a relative source is theirs.
func listOwnedCopies(t *cluster.Task) (owned []string) {
	deliveries := cluster.ListDeliveries(&t.Spec)
	for _, m := range t.Spec.ContainerSpec.Mounts {
		isDelivery := slices.ContainsFunc(deliveries, func(d cluster.FolderDelivery) bool { return d.Target == m.Target })
		isCopy := m.Type == mount.TypeImage && cluster.IsFromFolder(t.Labels[cluster.LabelStack], m) && !isDelivery
		if isCopy && (!m.ReadOnly || cluster.IsComposeMode(t.Labels)) {
			owned = append(owned, path.Clean(m.Target))
		}
	}
	return owned
}

// listFolderUpdates returns what each lasting folder of a task needs before its container starts.
func listFolderUpdates(t *cluster.Task) (updates []engine.FolderUpdate) {
	stack, readiness := t.Labels[cluster.LabelStack], cmp.Or(t.Readiness, &cluster.Readiness{})
	for _, m := range t.Spec.ContainerSpec.Mounts {
		if m.Type != mount.TypeVolume || !cluster.IsFromFolder(stack, m) {
			continue
		}

		i := slices.IndexFunc(updates, func(u engine.FolderUpdate) bool { return u.Volume == m.Source })
		if i < 0 {
			i, updates = len(updates), append(updates, engine.FolderUpdate{
				Volume:     m.Source,
				IsBare:     cluster.IsBareFolder(stack, m.Source),
				Deliveries: map[string]string{},
				Mounts:     map[string]bool{},
				IsDeploy:   readiness.ReportsWrites, // only until its revision is live
				Outdated:   readiness.OutdatedFiles,
			})
		}

		subpath := cluster.SubpathInFolder(stack, m)
		updates[i].Mounts[subpath] = updates[i].Mounts[subpath] || !m.ReadOnly
		for _, d := range cluster.ListDeliveries(&t.Spec) {
			if d.Volume == m.Source {
				updates[i].Deliveries[d.Subpath] = d.Target
			}
		}
	}
	return updates
}

// updateFolders brings the task's version of the project's files into its lasting folders. The slot's previous task
// has stopped by then, unless this one starts first or is a migration.
func (r *runner) updateFolders(ctx, taskCtx context.Context) error {
	for _, u := range listFolderUpdates(r.currentTask()) {
		err := r.retryWhileUnavailable(ctx, taskCtx, func(context.Context) error {
			ctx, cancel := context.WithTimeout(taskCtx, folderTimeout) // the next update completes an interrupted one
			defer cancel()

			warnings, err := r.agent.cfg.Engine.UpdateFolder(ctx, r.containerID, u)
			r.noteWarnings(warnings)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
