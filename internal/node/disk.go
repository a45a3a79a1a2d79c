package node

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/node/diskcleanup"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// makeRoomTimeout limits the wait for room.
	makeRoomTimeout = 5 * time.Minute
	// oldImagesTimeout bounds the request that asks a manager which images are no longer needed.
	oldImagesTimeout = 5 * time.Second
)

// Storage is what the disk's report and cleanup need of the real engine, which documents the methods.
type Storage interface {
	diskcleanup.Storage
	DiskLayout(ctx context.Context) diskbudget.Layout
	ImageSizesByStack(ctx context.Context) (map[string]int64, error)
	BuildLayersSize(ctx context.Context) (int64, error)
}

func newDiskMonitor(n *localNode, m *member) *diskcleanup.Monitor {
	return diskcleanup.New(diskcleanup.Config{
		Engine:       n.engine,
		Builder:      n.machine.Builder,
		Logs:         n.machine.Logs,
		Storage:      n.machine.Storage,
		Kept:         n.machine.Kept,
		Budget:       n.budget,
		Measure:      n.measureDisk,
		NextBackup:   n.nextBackupRoom,
		AskOldImages: m.askOldImages,
		Requests:     n.roomRequests,
		Now:          time.Now,
		Log:          n.log,

		ReclaimCheckpoints: func(enough func() bool) {
			if m.keeper != nil {
				m.keeper.ReclaimCheckpoints(enough)
			}
		},
	})
}

// initDiskBudget divides the disk of the data directory, which must exist.
func (n *localNode) initDiskBudget() error {
	disk, err := n.measureDisk()
	n.budget = n.cfg.DiskBudget(disk.Size)
	n.roomRequests = make(chan diskcleanup.Request)
	return err
}

// measureDisk returns the state of the data directory's disk.
func (n *localNode) measureDisk() (diskbudget.Disk, error) {
	if n.machine.DiskUsed == nil {
		return diskbudget.Measure(n.cfg.DataRoot)
	}

	percent, err := n.machine.DiskUsed()
	return simulateDisk(100<<30, percent), err
}

// simulateDisk returns a disk of size bytes, of which percent are used.
func simulateDisk(size int64, percent int) diskbudget.Disk {
	used := size * int64(percent) / 100
	return diskbudget.Disk{Size: size, Used: diskbudget.Amount{Bytes: used}, Free: diskbudget.Amount{Bytes: size - used}}
}

// diskRoom returns how many bytes can be written before the node is full, or 0 if that is unknown.
func (n *localNode) diskRoom() int64 {
	disk, _ := n.measureDisk()
	return disk.Room(n.cfg.DiskFull).Bytes
}

func (n *localNode) nextBackupRoom() diskbudget.Amount {
	if k := n.keeper(); k != nil {
		return k.NextBackupRoom()
	}
	return diskbudget.Amount{}
}

// makeRoom deletes what the budget allows until need fits below disk-full. The caller then checks whether it does.
func (n *localNode) makeRoom(ctx context.Context, need diskbudget.Amount) {
	m := n.member.Load()
	if m == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, makeRoomTimeout)
	defer cancel()

	request := diskcleanup.Request{Need: need, Done: make(chan struct{})}
	select {
	case n.roomRequests <- request:
	case <-m.done:
	case <-ctx.Done():
	}

	select {
	case <-request.Done:
	case <-m.done:
	case <-ctx.Done():
	}
}

// askOldImages calls [rpc.PathOldImages] on the member's manager.
func (m *member) askOldImages(ctx context.Context, ids []string) (old []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, oldImagesTimeout)
	defer cancel()

	err = m.callOwnManager(ctx, rpc.PathOldImages, ids, &old)
	return old, err
}
