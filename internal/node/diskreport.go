package node

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/diskbudget"
)

// inCacheOfImages is the build cache from which present images were made. BuildKit does not count it toward its limit
// until these images are gone.
const inCacheOfImages diskbudget.Category = "build-cache-of-images"

// diskTotals is the content of the data directory, by account.
type diskTotals map[diskbudget.Account]diskbudget.Amount

// ReportDisk implements [httpapi.DiskReporter]. It counts every file once, so the categories add up to what du shows.
func (n *localNode) ReportDisk(ctx context.Context) (*shoalapi.DiskReport, error) {
	if n.machine.Storage == nil {
		return nil, errdefs.ErrNotImplemented.WithMessage("this node cannot measure its data directory")
	}

	disk, err := n.measureDisk()
	if err != nil {
		return nil, err
	}

	var totals diskTotals
	totals, err = diskbudget.Count(ctx, n.cfg.DataRoot, n.diskLayout(ctx))
	if err != nil {
		return nil, err
	}
	if err := n.divideImages(ctx, totals); err != nil {
		return nil, err
	}

	room := disk.Room(n.cfg.DiskFull)
	return &shoalapi.DiskReport{
		DataRoot:    n.cfg.DataRoot,
		Used:        disk.Used.Bytes,
		Free:        disk.Free.Bytes,
		UsedInodes:  disk.Used.Inodes,
		FreeInodes:  disk.Free.Inodes,
		Room:        max(room.Bytes, 0),
		LacksInodes: room.Inodes <= 0,
		NextBackup:  n.nextBackupRoom().Bytes,
		Categories:  totals.byCategory(n.budget.Shares),
		Stacks:      totals.byStack(),
	}, nil
}

func (n *localNode) diskLayout(ctx context.Context) diskbudget.Layout {
	layout := n.machine.Storage.DiskLayout(ctx)
	layout[n.swarmDir()] = diskbudget.Account{Category: diskbudget.InState}
	layout[n.historyDir()] = diskbudget.Account{Category: diskbudget.InHistory}
	layout[filepath.Join(n.cfg.DataRoot, "reserve")] = diskbudget.Account{Category: diskbudget.InReserve}
	if k := n.keeper(); k != nil {
		maps.Copy(layout, k.DiskLayout())
	}
	return layout
}

// divideImages charges layers to the stacks and to the build cache. All layers lie in the same directories.
func (n *localNode) divideImages(ctx context.Context, totals diskTotals) error {
	sizes, err := n.machine.Storage.ImageSizesByStack(ctx)
	if err != nil {
		return err
	}
	for stack, size := range sizes {
		totals.moveFromImages(diskbudget.Account{Category: diskbudget.InImages, Stack: stack}, size)
	}

	buildLayers, err := n.machine.Storage.BuildLayersSize(ctx)
	if err != nil {
		return err
	}

	var unshared int64
	cache, err := n.machine.Builder.BuildCache(ctx)
	if err != nil { // BuildKit cannot start on a full disk, where the report matters most
		unshared = buildLayers
	}
	for _, record := range cache {
		if !record.Shared {
			unshared += record.Size
		}
	}

	totals.moveFromImages(diskbudget.Account{Category: diskbudget.InBuildCache}, unshared)
	totals.moveFromImages(diskbudget.Account{Category: inCacheOfImages}, buildLayers-unshared)
	return nil
}

// moveFromImages moves up to size bytes from the images of no stack to another account.
func (t diskTotals) moveFromImages(to diskbudget.Account, size int64) {
	from := diskbudget.Account{Category: diskbudget.InImages}
	size = min(max(size, 0), t[from].Bytes)
	t[from] = diskbudget.Amount{Bytes: t[from].Bytes - size, Inodes: t[from].Inodes}
	t[to] = diskbudget.Amount{Bytes: t[to].Bytes + size, Inodes: t[to].Inodes}
}

func (t diskTotals) byCategory(shares diskbudget.Shares) []shoalapi.DiskCategory {
	row := func(category diskbudget.Category, title string, limit int64) shoalapi.DiskCategory {
		c := shoalapi.DiskCategory{Name: string(category), Title: title, Limit: limit}
		for account, amount := range t {
			if account.Category == category {
				c.Size += amount.Bytes
				c.Inodes += amount.Inodes
			}
		}
		return c
	}

	return []shoalapi.DiskCategory{
		row(diskbudget.InVolumes, "Volumes", 0),
		row(diskbudget.InOldData, "Volume data set aside", 0),
		row(diskbudget.InCopies, "Replicas and checkpoints", 0),
		row(diskbudget.InImages, "Image layers", 0),
		row(diskbudget.InBuildCache, "Build cache", shares.BuildCache),
		row(inCacheOfImages, "Build cache of images", 0),
		row(diskbudget.InContainers, "Container files", 0),
		row(diskbudget.InLogs, "Container logs", shares.Logs),
		row(diskbudget.InRetainedLogs, "Retained logs", shares.RetainedLogs),
		row(diskbudget.InHistory, "Metrics history", shares.History),
		row(diskbudget.InState, "Cluster state", 0),
		row(diskbudget.InReserve, "Emergency reserve", 0),
		row(diskbudget.InOther, "Other", 0),
	}
}

func (t diskTotals) byStack() []shoalapi.StackDiskUsage {
	stacks := map[string]shoalapi.StackDiskUsage{}
	for account, amount := range t {
		s := stacks[account.Stack]
		switch account.Category {
		case diskbudget.InVolumes, diskbudget.InOldData, diskbudget.InCopies:
			s.Volumes += amount.Bytes
		case diskbudget.InImages:
			s.Images += amount.Bytes
		case diskbudget.InContainers:
			s.Containers += amount.Bytes
		case diskbudget.InLogs, diskbudget.InRetainedLogs:
			s.Logs += amount.Bytes
		default:
			continue
		}

		s.Stack = account.Stack
		s.Total += amount.Bytes
		if account.Category != diskbudget.InImages { // layers are divided by size alone
			s.Inodes += amount.Inodes
		}
		stacks[account.Stack] = s
	}

	return slices.SortedFunc(maps.Values(stacks), func(a, b shoalapi.StackDiskUsage) int {
		return cmp.Or(cmp.Compare(b.Total, a.Total), cmp.Compare(a.Stack, b.Stack))
	})
}
