// Package diskcleanup decides what a node deletes to keep room on its disk, and when the node is too full for new tasks.
//
// A [Monitor] checks the disk every minute, sooner while room is short, and when something asks for room. A check goes
// through the steps of package diskbudget, from the data that is cheapest to get back to the dearest. That package says
// whether a step is due. This one chooses the images, build cache, logs and ended containers that the step deletes, and
// stops as soon as it is no longer due. It never deletes a volume or an image that a container uses.
// See docs/internals/design/disk-and-memory.md.
package diskcleanup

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
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	checkInterval = time.Minute
	// glanceInterval is how often the usage alone is read. A few builds can fill a disk between two checks.
	glanceInterval = 5 * time.Second
	// pruneTimeout limits the clearing of the build cache.
	pruneTimeout = 2 * time.Minute
	// minIdleTime is how long an image or a record of the build cache must be unused to count as idle.
	minIdleTime = 24 * time.Hour
)

// Engine lists and removes containers and images. Package engine documents the methods.
type Engine interface {
	List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error)
	Remove(ctx context.Context, name string, force bool) error
	Images(ctx context.Context, o engine.ImageListOptions) ([]imagetypes.Summary, error)
	InspectImage(ctx context.Context, ref string, p *ocispec.Platform) (*imagetypes.InspectResponse, error)
	RemoveImage(ctx context.Context, ref string, force bool) ([]imagetypes.DeleteResponse, error)
}

// Storage is what the cleanup needs of the real engine, which documents the methods.
type Storage interface {
	IsReplaceable(ctx context.Context, imageID string) bool
	CollectGarbage(ctx context.Context) error
}

// Logs holds the retained logs of tasks.
type Logs interface {
	// Shrink deletes kept logs until enough reports true, or few are left.
	Shrink(enough func() bool) error
}

// Config connects a [Monitor] to its node. Only [Monitor.Run] calls these, one at a time.
type Config struct {
	Engine Engine
	// These four may be nil, as on a simulated machine. The steps that need them then delete nothing.
	Builder engine.Builder
	Logs    Logs
	Storage Storage
	Kept    engine.KeptImages

	Budget  diskbudget.Budget
	Measure func() (diskbudget.Disk, error)
	// NextBackup returns the room that the node's next backup needs.
	NextBackup func() diskbudget.Amount
	// ReclaimCheckpoints, if set, deletes default checkpoints until enough reports true.
	ReclaimCheckpoints func(enough func() bool)
	// AskOldImages returns those of up to [rpc.MaxImageIDs] images that the cluster state does not name.
	AskOldImages func(ctx context.Context, ids []string) ([]string, error)
	Requests     <-chan Request

	Now func() time.Time
	Log *slog.Logger
}

// Request asks for a check that makes room for Need. The monitor closes Done afterwards, whether or not that fits.
type Request struct {
	Need diskbudget.Amount
	Done chan struct{}
}

// Monitor carries out a swarm member's disk budget. If the disk is still full after a check, the node takes no new tasks.
type Monitor struct {
	cfg    Config
	fullAt atomic.Int64  // see FullAt
	filled chan struct{} // see Filled

	// Only Run uses the rest.
	unused    []imagetypes.Summary // as of the last check, the longest unused first
	idleSince map[string]time.Time // by image ID, for unused images
	arrivedAt map[string]time.Time // by image ID; zero for those of the first check, and those that have been used
	trimmedAt time.Time            // see trimOldImages
	checkedAt time.Time
	lastUsed  int  // the usage after that check
	hasSpared bool // it has left an image for its arrivalGrace
}

// New returns a monitor that does nothing until it runs.
func New(cfg Config) *Monitor { return &Monitor{cfg: cfg, filled: make(chan struct{}, 1)} }

// Run checks the disk periodically and on request, until ctx is done.
func (m *Monitor) Run(ctx context.Context) error {
	tick := time.NewTicker(glanceInterval)
	defer tick.Stop()

	for err := m.checkIfDue(ctx); ctx.Err() == nil; {
		if err != nil {
			m.cfg.Log.Warn("failed to check or free disk space", "error", err)
		}

		select {
		case <-tick.C:
			err = m.checkIfDue(ctx)
		case request := <-m.cfg.Requests:
			err = m.check(ctx, request.Need)
			close(request.Done)
		case <-ctx.Done():
		}
	}
	return nil
}

// FullAt returns the usage of bytes or inodes, in percent, at which the node stopped accepting tasks, or 0. It is safe
// for concurrent use.
func (m *Monitor) FullAt() int { return int(m.fullAt.Load()) }

// Filled returns a channel that delivers when the node stops accepting tasks.
func (m *Monitor) Filled() <-chan struct{} { return m.filled }

func (m *Monitor) readState() (diskbudget.State, error) {
	disk, err := m.cfg.Measure()
	return diskbudget.State{Disk: disk, WasFull: m.FullAt() > 0}, err
}

// checkIfDue checks after checkInterval, or sooner if something has changed while room is short.
func (m *Monitor) checkIfDue(ctx context.Context) error {
	state, err := m.readState()
	hasChanged := state.Percent() != m.lastUsed || m.hasSpared
	isShort := state.WasFull || m.cfg.Budget.IsShort(state)
	isUrgent := err == nil && hasChanged && isShort
	if !isUrgent && m.cfg.Now().Sub(m.checkedAt) < checkInterval {
		return nil
	}
	return m.check(ctx, diskbudget.Amount{})
}

// check takes all steps that are due, also after one has failed, and then decides whether the node is full.
func (m *Monitor) check(ctx context.Context, request diskbudget.Amount) error {
	m.checkedAt, m.hasSpared = m.cfg.Now(), false
	failures := []error{m.listUnusedImages(ctx)}
	m.trimOldImages(ctx)

	nextBackup := m.cfg.NextBackup()
	for _, step := range diskbudget.Steps() {
		isDue := func() bool {
			state, err := m.readState()
			state.NextBackup, state.Request = nextBackup, request
			return err == nil && m.cfg.Budget.IsDue(step, state)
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
	switch isFull := m.cfg.Budget.IsFull(state); {
	case isFull && !state.WasFull:
		m.fullAt.Store(int64(m.lastUsed))
		wait.Wake(m.filled)
		m.cfg.Log.Warn("the disk is nearly full: the node takes no new tasks",
			"used", m.lastUsed, "limit", m.cfg.Budget.FullPercent)
	case !isFull && state.WasFull:
		m.fullAt.Store(0)
		m.cfg.Log.Info("the disk has room: the node takes tasks again", "used", m.lastUsed)
	}

	return errors.Join(failures...)
}

// takeStep deletes one kind of data for as long as isDue reports true.
func (m *Monitor) takeStep(ctx context.Context, step diskbudget.Step, isDue func() bool) error {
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
	case diskbudget.DefaultCheckpoints:
		if m.cfg.ReclaimCheckpoints != nil {
			m.cfg.ReclaimCheckpoints(func() bool { return !isDue() })
		}
	case diskbudget.IdleImages:
		m.removeImages(ctx, m.selectFetchable(ctx, minIdleTime), isDue)
	case diskbudget.UnusedImages:
		m.removeImages(ctx, m.selectFetchable(ctx, 0), isDue)
	case diskbudget.RetainedLogs:
		if m.cfg.Logs != nil {
			return m.cfg.Logs.Shrink(func() bool { return !isDue() })
		}
	case diskbudget.EndedContainers:
		return m.removeEndedContainers(ctx, isDue)
	}
	return nil
}

// pruneBuildCache removes the build cache that has been unused for at least idle.
func (m *Monitor) pruneBuildCache(ctx context.Context, idle time.Duration) error {
	if m.cfg.Builder == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, pruneTimeout)
	defer cancel()

	// A prune starts BuildKit, which takes much of a small server's memory. A listing does not.
	records, err := m.cfg.Builder.BuildCache(ctx)
	if err != nil || !hasIdleRecord(records, m.cfg.Now().Add(-idle)) {
		return err
	}

	report, err := m.cfg.Builder.PruneBuildCache(ctx, engine.PruneBuildOptions{All: true, Unused: idle})
	if err != nil {
		return fmt.Errorf("clear the build cache: %w", err)
	}
	if report.SpaceReclaimed > 0 {
		m.cfg.Log.Info("cleared build cache to free disk space", "bytes", report.SpaceReclaimed)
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
func (m *Monitor) removeEndedContainers(ctx context.Context, isDue func() bool) error {
	containers, err := m.cfg.Engine.List(ctx, engine.ListOptions{All: true})
	if err != nil || m.cfg.Storage == nil {
		return err
	}

	for _, id := range slices.Backward(findReplacedTwice(containers)) {
		if !isDue() {
			break
		}
		if err := m.cfg.Engine.Remove(ctx, id, false); err != nil && !errdefs.IsNotFound(err) {
			return err
		}

		m.cfg.Log.Info("removed the container of a replaced task to free disk space", "container", id)
		if err := m.cfg.Storage.CollectGarbage(ctx); err != nil {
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
