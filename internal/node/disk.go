package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	imagetypes "github.com/moby/moby/api/types/image"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/diskbudget"
)

const (
	diskCheckInterval = time.Minute
	// diskGlanceInterval is how often the usage alone is read. A few builds can fill a disk between two checks.
	diskGlanceInterval = 5 * time.Second
	// pruneTimeout limits the clearing of the build cache.
	pruneTimeout = 2 * time.Minute
	// makeRoomTimeout limits the wait for room.
	makeRoomTimeout = 5 * time.Minute
	// minIdleTime is how long an image or a record of the build cache must be unused to count as idle.
	minIdleTime = 24 * time.Hour
)

// Storage is what the disk budget needs of the real engine, which documents the methods.
type Storage interface {
	DiskLayout(ctx context.Context) diskbudget.Layout
	ImageSizesByStack(ctx context.Context) (map[string]int64, error)
	BuildLayersSize(ctx context.Context) (int64, error)
	IsReplaceable(ctx context.Context, imageID string) bool
	CollectGarbage(ctx context.Context) error
}

// diskMonitor carries out a swarm member's disk budget. It takes the steps that the budget finds due, periodically and
// when something asks for room. If the disk is still full afterwards, the node takes no new tasks.
type diskMonitor struct {
	engine interface {
		List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error)
		Remove(ctx context.Context, name string, force bool) error
		Images(ctx context.Context, o engine.ImageListOptions) ([]imagetypes.Summary, error)
		InspectImage(ctx context.Context, ref string, p *ocispec.Platform) (*imagetypes.InspectResponse, error)
		RemoveImage(ctx context.Context, ref string, force bool) ([]imagetypes.DeleteResponse, error)
	}
	// A simulated machine may lack these four.
	builder engine.Builder
	logs    LogStore
	storage Storage
	kept    engine.KeptImages

	budget       diskbudget.Budget
	measure      func() (diskbudget.Disk, error)
	nextBackup   func() diskbudget.Amount
	askOldImages func(ctx context.Context, ids []string) ([]string, error)
	now          func() time.Time
	log          *slog.Logger

	requests chan roomRequest
	fullAt   atomic.Int64 // see diskFull

	// Only run uses the rest.
	unused    []imagetypes.Summary // as of the last check, the longest unused first
	idleSince map[string]time.Time // by image ID, for unused images
	arrivedAt map[string]time.Time // by image ID; zero for those of the first check, and those that have been used
	trimmedAt time.Time            // see trimOldImages
	checkedAt time.Time
	lastUsed  int  // the usage after that check
	hasSpared bool // it has left an image for its arrivalGrace
}

// roomRequest asks for a check that makes room for need. The monitor closes done afterwards.
type roomRequest struct {
	need diskbudget.Amount
	done chan struct{}
}

func newDiskMonitor(n *localNode, m *member) *diskMonitor {
	return &diskMonitor{
		engine:       n.engine,
		builder:      n.machine.Builder,
		logs:         n.machine.Logs,
		storage:      n.machine.Storage,
		kept:         n.machine.Kept,
		budget:       n.budget,
		measure:      n.measureDisk,
		nextBackup:   n.nextBackupRoom,
		askOldImages: m.askOldImages,
		now:          time.Now,
		log:          n.log,
		requests:     n.roomRequests,
	}
}

// initDiskBudget divides the disk of the data directory, which must exist.
func (n *localNode) initDiskBudget() error {
	disk, err := n.measureDisk()
	n.budget = n.cfg.DiskBudget(disk.Size)
	n.roomRequests = make(chan roomRequest)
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

	request := roomRequest{need: need, done: make(chan struct{})}
	select {
	case n.roomRequests <- request:
	case <-m.done:
	case <-ctx.Done():
	}

	select {
	case <-request.done:
	case <-m.done:
	case <-ctx.Done():
	}
}

// run checks the disk periodically and on request, until ctx is done.
func (m *diskMonitor) run(ctx context.Context) error {
	tick := time.NewTicker(diskGlanceInterval)
	defer tick.Stop()

	for err := m.checkIfDue(ctx); ctx.Err() == nil; {
		if err != nil {
			m.log.Warn("failed to check or free disk space", "error", err)
		}

		select {
		case <-tick.C:
			err = m.checkIfDue(ctx)
		case request := <-m.requests:
			err = m.check(ctx, request.need)
			close(request.done)
		case <-ctx.Done():
		}
	}
	return nil
}

// diskFull returns the usage of bytes or inodes, in percent, at which the node stopped accepting tasks, or 0.
func (m *diskMonitor) diskFull() int { return int(m.fullAt.Load()) }

func (m *diskMonitor) readState() (diskbudget.State, error) {
	disk, err := m.measure()
	return diskbudget.State{Disk: disk, WasFull: m.diskFull() > 0}, err
}

// checkIfDue checks after diskCheckInterval, or sooner if something has changed while room is short.
func (m *diskMonitor) checkIfDue(ctx context.Context) error {
	state, err := m.readState()
	hasChanged := state.Percent() != m.lastUsed || m.hasSpared
	isShort := state.WasFull || m.budget.IsShort(state)
	isUrgent := err == nil && hasChanged && isShort
	if !isUrgent && m.now().Sub(m.checkedAt) < diskCheckInterval {
		return nil
	}
	return m.check(ctx, diskbudget.Amount{})
}

// check takes all steps that are due, also after one has failed, and then decides whether the node is full.
func (m *diskMonitor) check(ctx context.Context, request diskbudget.Amount) error {
	m.checkedAt, m.hasSpared = m.now(), false
	failures := []error{m.listUnusedImages(ctx)}
	m.trimOldImages(ctx)

	nextBackup := m.nextBackup()
	for _, step := range diskbudget.Steps() {
		isDue := func() bool {
			state, err := m.readState()
			state.NextBackup, state.Request = nextBackup, request
			return err == nil && m.budget.IsDue(step, state)
		}
		if isDue() {
			failures = append(failures, m.takeStep(ctx, step, isDue))
		}
	}

	state, err := m.readState()
	if err != nil {
		return err
	}

	m.lastUsed = state.Percent()
	switch isFull := m.budget.IsFull(state); {
	case isFull && !state.WasFull:
		m.fullAt.Store(int64(m.lastUsed))
		m.log.Warn("the disk is nearly full: the node takes no new tasks",
			"used", m.lastUsed, "limit", m.budget.FullPercent)
	case !isFull && state.WasFull:
		m.fullAt.Store(0)
		m.log.Info("the disk has room: the node takes tasks again", "used", m.lastUsed)
	}

	return errors.Join(failures...)
}

// takeStep deletes one kind of data for as long as isDue reports true.
func (m *diskMonitor) takeStep(ctx context.Context, step diskbudget.Step, isDue func() bool) error {
	switch step {
	case diskbudget.OldImages:
		m.removeImages(ctx, m.selectOld(ctx, m.selectReplaceable(ctx, cluster.ImageGrace)), isDue)
	case diskbudget.IdleBuildCache:
		return m.pruneBuildCache(ctx, minIdleTime)
	case diskbudget.BuildCache:
		if err := m.pruneBuildCache(ctx, time.Hour); err != nil || !isDue() {
			return err
		}
		return m.pruneBuildCache(ctx, 0)
	case diskbudget.UnpackedImages:
		m.removeImages(ctx, m.selectUnpacked(ctx), isDue)
	case diskbudget.IdleImages:
		m.removeImages(ctx, m.selectFetchable(ctx, minIdleTime), isDue)
	case diskbudget.UnusedImages:
		m.removeImages(ctx, m.selectFetchable(ctx, 0), isDue)
	case diskbudget.RetainedLogs:
		if m.logs != nil {
			return m.logs.Shrink(func() bool { return !isDue() })
		}
	case diskbudget.EndedContainers:
		return m.removeEndedContainers(ctx, isDue)
	}
	return nil
}

// pruneBuildCache removes the build cache that has been unused for at least idle.
func (m *diskMonitor) pruneBuildCache(ctx context.Context, idle time.Duration) error {
	if m.builder == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, pruneTimeout)
	defer cancel()

	// A prune starts BuildKit, which takes much of a small server's memory. A listing does not.
	records, err := m.builder.BuildCache(ctx)
	if err != nil || !hasIdleRecord(records, m.now().Add(-idle)) {
		return err
	}

	report, err := m.builder.PruneBuildCache(ctx, engine.PruneBuildOptions{All: true, Unused: idle})
	if err != nil {
		return fmt.Errorf("clear the build cache: %w", err)
	}
	if report.SpaceReclaimed > 0 {
		m.log.Info("cleared build cache to free disk space", "bytes", report.SpaceReclaimed)
	}
	return nil
}

// hasIdleRecord reports whether a prune of what has been unused since a time would remove anything.
func hasIdleRecord(records []build.CacheRecord, since time.Time) bool {
	isParent := map[string]bool{}
	for _, r := range records {
		for _, id := range r.Parents {
			isParent[id] = true
		}
	}

	return slices.ContainsFunc(records, func(r build.CacheRecord) bool {
		isRecent := r.LastUsedAt != nil && r.LastUsedAt.After(since)
		return !r.InUse && !isRecent && !isParent[r.ID]
	})
}

// removeEndedContainers shortens the task history. The containers' volumes stay, and their logs are retained.
func (m *diskMonitor) removeEndedContainers(ctx context.Context, isDue func() bool) error {
	containers, err := m.engine.List(ctx, engine.ListOptions{All: true})
	if err != nil || m.storage == nil {
		return err
	}

	for _, id := range slices.Backward(findReplacedTwice(containers)) {
		if !isDue() {
			break
		}
		if err := m.engine.Remove(ctx, id, false); err != nil && !errdefs.IsNotFound(err) {
			return err
		}

		m.log.Info("removed the container of a replaced task to free disk space", "container", id)
		if err := m.storage.CollectGarbage(ctx); err != nil {
			return err
		}
	}
	return nil
}

// findReplacedTwice returns the IDs of the ended containers whose slot has a running container and a later ended one.
// containers and the result have the newest first.
func findReplacedTwice(containers []container.Summary) (ids []string) {
	runningImage, ended := map[string]string{}, map[string]int{} // by slot
	for _, c := range containers {
		slot, isTask := strings.CutSuffix(c.Labels["com.docker.swarm.task.name"], "."+c.Labels["com.docker.swarm.task.id"])
		if !isTask || c.Labels[cluster.LabelSide] != "" {
			continue
		}
		if c.State == container.StateRunning {
			runningImage[slot] = c.ImageID
		}
		if c.State != container.StateExited || runningImage[slot] == "" {
			continue
		}

		// A container protects its image from the cleanup, and a rollback may need that image.
		imageStays := c.ImageID == runningImage[slot] || cluster.IsSwarmImage(c.Image)
		ended[slot]++
		if ended[slot] > 1 && imageStays {
			ids = append(ids, c.ID)
		}
	}
	return ids
}
