package agent

import (
	"context"
	"fmt"

	"github.com/moby/moby/api/types/mount"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
)

// maxMountFetches is the number of mounted images that a task fetches at a time.
const maxMountFetches = 4

// fetchMountedImages gets the images that the task mounts, unless the node has them.
func (r *runner) fetchMountedImages(taskCtx context.Context, t *cluster.Task) error {
	group, ctx := errgroup.WithContext(taskCtx)
	group.SetLimit(maxMountFetches)
	for _, m := range t.Spec.ContainerSpec.Mounts {
		if m.Type != mount.TypeImage {
			continue
		}

		group.Go(func() error {
			if err := r.waitForSwarmImage(ctx, m.Source); err != nil {
				return fmt.Errorf("get the files to mount at %s: %w", m.Target, err)
			}
			return nil
		})
	}

	err := group.Wait()
	if cause := context.Cause(taskCtx); cause != nil {
		return cause
	}
	return err
}
