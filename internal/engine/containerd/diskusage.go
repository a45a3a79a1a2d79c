package containerd

import (
	"context"

	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// DiskUsage implements engine.Disk.
func (e *Engine) DiskUsage(ctx context.Context, o engine.DiskUsageOptions) (*system.DiskUsage, error) {
	u := &system.DiskUsage{}
	if o.Containers {
		list, err := e.List(ctx, engine.ListOptions{All: true, Size: true})
		if err != nil {
			return nil, err
		}

		u.ContainerUsage = ledger.ContainerUsage(list)
	}

	if o.Images {
		list, err := e.Images(ctx, engine.ImageListOptions{SharedSize: true})
		if err != nil {
			return nil, err
		}

		total, err := e.images.TotalSize(ctx, list)
		if err != nil {
			return nil, err
		}

		u.ImageUsage = ledger.ImageUsage(list, total)
	}

	if o.Volumes {
		u.VolumeUsage = e.volumes.Usage(ctx)
	}

	return u, ctx.Err()
}
