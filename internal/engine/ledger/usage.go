package ledger

import (
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
)

// ContainerUsage totals the containers' writable layers. The layers of stopped containers count as reclaimable.
func ContainerUsage(list []container.Summary) *container.DiskUsage {
	u := &container.DiskUsage{TotalCount: int64(len(list)), Items: list}
	for i := range list {
		c := &list[i]
		u.TotalSize += c.SizeRw
		switch c.State {
		case container.StateRunning, container.StatePaused, container.StateRestarting:
			u.ActiveCount++
		default:
			u.Reclaimable += c.SizeRw
		}
	}

	return u
}

// ImageUsage summarizes images that together occupy total bytes. Space that no container uses counts as reclaimable.
func ImageUsage(list []image.Summary, total int64) *image.DiskUsage {
	u := &image.DiskUsage{
		TotalCount:  int64(len(list)),
		TotalSize:   total,
		Reclaimable: total,
		Items:       list,
	}
	for i := range list {
		if list[i].Containers > 0 {
			u.ActiveCount++
			u.Reclaimable -= list[i].Size - list[i].SharedSize
		}
	}

	u.Reclaimable = max(u.Reclaimable, 0)
	return u
}
