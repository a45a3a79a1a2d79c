package keeper

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	minBackoff = 20 * time.Millisecond
	// checkInterval is how often a volume is compared with its record, and the longest backoff.
	checkInterval = time.Second
	// restInterval takes its place while only stopped containers have the volume.
	restInterval = 10 * time.Second
	callTimeout  = 10 * time.Second

	labelTaskID = "com.docker.swarm.task.id"
)

// Engine is the part of the container engine that a keeper uses.
type Engine interface {
	engine.Execs
	VolumeStore() *volume.Store
	// FreezeVolumes calls read while no container can write to the volumes, for limit at most.
	FreezeVolumes(ctx context.Context, names []string, limit time.Duration, read func(context.Context) error) error
	// LeaseVolume freezes the containers of a volume from end on, until the next call. A zero end means never.
	LeaseVolume(ctx context.Context, name string, end time.Time) error
	Inspect(ctx context.Context, name string) (*container.InspectResponse, error)
	Stop(ctx context.Context, name string, o engine.StopOptions) error
}

// Config holds the settings and dependencies of a [Keeper].
type Config struct {
	NodeID   string
	Identity *pki.Holder
	Engine   Engine
	// Manager sends requests to the manager that the node is connected to.
	Manager http.RoundTripper
	// Port is where other nodes pull data, and Dial connects to theirs.
	Port *link.Port
	Dial link.Dialer
	// FetchImage makes sure that the node has an image.
	FetchImage func(context.Context, protocol.Image) error
	// FullPercent is the disk usage that copies must not exceed; 0 means 100.
	FullPercent int
	// MakeRoom, if set, deletes caches until an amount fits below FullPercent, or none are left.
	MakeRoom func(context.Context, diskbudget.Amount)
	// OpenRepository opens a backup place. An empty cacheDir means no cache.
	OpenRepository func(access cluster.BackupAccess, cacheDir string) (Repository, error)
	// Now returns the swarm time.
	Now func() time.Time
	// Uptime reads a clock that never jumps. It is nil except in tests.
	Uptime func() time.Duration
	Log    *slog.Logger
}

// Keeper keeps a node's volumes and copies. It is safe for concurrent use.
type Keeper struct {
	cfg        Config
	store      *volume.Store
	port       *link.PortUse
	freezes    pendingFreezes
	copying    semaphore // bounds the memory and the load of periodic copies
	backingUp  semaphore
	restoring  semaphore
	previewing semaphore
	aside      *asideIndex

	maxStartDelay time.Duration // tests change it

	reassigned  chan struct{} // capacity 1
	reportDue   chan struct{} // capacity 1
	previewsDue chan struct{} // capacity 1

	checkpointsDue chan struct{} // capacity 1

	mu      sync.Mutex                 // also guards some fields of each volumeState and assignment
	records map[string]protocol.Volume // by volume ID; replaced as a whole
	volumes map[string]*volumeState    // by volume ID
	blocked map[string]error           // why the last dial of a home's address has failed

	startCopies map[string]*startCopy // by checkpoint ID
}

// New returns a keeper. Call [Keeper.Run] to start it.
func New(cfg Config) *Keeper {
	if cfg.Uptime == nil {
		began := time.Now()
		cfg.Uptime = func() time.Duration { return time.Since(began) }
	}

	k := &Keeper{
		cfg:         cfg,
		store:       cfg.Engine.VolumeStore(),
		freezes:     pendingFreezes{byRound: map[string]*sharedFreeze{}},
		copying:     make(semaphore, maxParallelCopies),
		backingUp:   make(semaphore, 1),
		previewing:  make(semaphore, 1),
		restoring:   make(semaphore, maxRestores),
		aside:       newAsideIndex(cfg.Engine.VolumeStore()),
		reassigned:  make(chan struct{}, 1),
		reportDue:   make(chan struct{}, 1),
		previewsDue: make(chan struct{}, 1),
		volumes:     map[string]*volumeState{},
		blocked:     map[string]error{},

		checkpointsDue: make(chan struct{}, 1),
		maxStartDelay:  maxStartDelay,
		startCopies:    map[string]*startCopy{},
	}
	k.port = cfg.Port.Use(PathData, k.ServeData)
	return k
}

// Assign replaces the records of the volumes in which the node has a part, and cancels the assignments whose orders
// have changed. It does not block.
func (k *Keeper) Assign(records []protocol.Volume) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.records = map[string]protocol.Volume{}
	for _, v := range records {
		k.records[v.ID] = v
	}
	k.updateStartCopiesLocked()

	for id, state := range k.volumes {
		if a := state.assignment; a != nil && !a.orders.equal(ordersFor(k.cfg.NodeID, k.records[id])) {
			a.cancel()
		}
	}

	wait.Wake(k.reassigned)
	wait.Wake(k.reportDue)
}

// Run works until ctx is done. It changes nothing before the first call of Assign.
func (k *Keeper) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()

	workers.Go(func() { k.sendReports(ctx) })
	workers.Go(func() { k.sweepPreviews(ctx) })
	workers.Go(func() { k.keepCheckpoints(ctx) })
	defer k.port.AdmitNobody()

	unused := map[string]time.Duration{}
	var again <-chan time.Time
	for {
		select {
		case <-k.reassigned:
		case <-again:
		case <-ctx.Done():
			return nil
		}

		k.mu.Lock()
		for id, v := range k.records {
			if k.volumes[id] == nil {
				state := newVolumeState(k, v)
				k.volumes[id] = state
				workers.Go(func() { k.runAssignments(ctx, state) })
			}
		}
		assigned := maps.Clone(k.volumes)
		k.mu.Unlock()

		wait.Wake(k.checkpointsDue)
		again = time.After(sweepInterval)

		// None of these three depends on another.
		listenErr := k.updatePort()
		releaseErr := k.releaseOthers(ctx, assigned)
		sweepErr := k.sweep(ctx, assigned, unused)
		wait.Wake(k.previewsDue)
		if err := errors.Join(listenErr, releaseErr, sweepErr); err != nil {
			k.cfg.Log.Warn("cannot look after the node's volumes", "error", err)
			again = time.After(callTimeout)
		}
	}
}

// WaitUsable waits until a task may use the named volumes. It calls onWait with each new reason why it may not.
func (k *Keeper) WaitUsable(ctx context.Context, names []string, onWait func(reason string)) error {
	reported := ""
	backoff := wait.NewBackoff(minBackoff, checkInterval)
	for {
		err := k.checkUsable(names)
		if err == nil {
			return nil
		}

		pause := backoff.NextBackOff()
		if pause == checkInterval && err.Error() != reported { // most waits are too short to mention
			reported = err.Error()
			onWait(reported)
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func (k *Keeper) checkUsable(names []string) error {
	for id, v := range k.latestRecords() {
		if !slices.Contains(names, v.Name) {
			continue
		}

		a, err := k.currentAssignment(id)
		if err == nil && a.home != nil {
			err = a.home.checkUsable()
		}
		if err != nil {
			return errors.New("waiting for volume " + v.Name + ": " + err.Error())
		}
	}

	return nil
}

// latestRecords returns the records that the managers sent last, by volume ID. They may be ahead of an assignment's
// orders. The map is never changed.
func (k *Keeper) latestRecords() map[string]protocol.Volume {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.records
}

var errNotReady = errors.New("the node has not caught up with the volume's record")

// currentAssignment returns the assignment for a volume's latest orders. It returns an error until the disk agrees with
// them, along with the assignment if that has begun.
func (k *Keeper) currentAssignment(id string) (*assignment, error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	state := k.volumes[id]
	if state == nil || state.assignment == nil || state.assignment.lifetime.Err() != nil {
		return nil, errNotReady
	}

	return state.assignment, state.assignment.problem
}

// findData returns the node's volume if it holds the data of the orders' epoch, or of a later one.
func (k *Keeper) findData(o orders) (volume.Info, error) {
	local, err := k.findStamped(o)
	if err != nil {
		return local, err
	}
	return local, k.checkDisk(local)
}

// checkDisk returns [errVanished], with the reason and the way out, if a volume's disk is not there.
func (k *Keeper) checkDisk(local volume.Info) error {
	switch err := k.store.CheckDisk(local); {
	case errdefs.IsNotFound(err):
		return errNotReady // it was removed this moment
	case err != nil:
		return missingDiskError{err}
	}

	return nil
}

// findStamped is like findData, but goes by the stamp alone.
func (k *Keeper) findStamped(o orders) (volume.Info, error) {
	local, err := k.store.Describe(o.Name)
	if errdefs.IsNotFound(err) || err == nil && (local.ID != o.ID || local.Epoch < o.Epoch) {
		return volume.Info{}, errMissing
	}
	return local, err
}

// findRunning returns the name of a running container of the volume, or "". With plainOnly, it skips tasks.
func (k *Keeper) findRunning(ctx context.Context, local volume.Info, plainOnly bool) string {
	for _, id := range local.Users {
		c, err := k.cfg.Engine.Inspect(ctx, id)
		if err == nil && c.State.Running && (!plainOnly || c.Config.Labels[labelTaskID] == "") {
			return strings.TrimPrefix(c.Name, "/")
		}
	}

	return ""
}

// Progress returns the figures of the node's volumes, or of those with the IDs. With sizes, it measures those whose
// home it is.
func (k *Keeper) Progress(ctx context.Context, sizes bool, ids ...string) []cluster.VolumeProgress {
	list := []cluster.VolumeProgress{}
	for _, id := range slices.Sorted(maps.Keys(k.latestRecords())) {
		k.mu.Lock()
		state := k.volumes[id]
		k.mu.Unlock()
		if state == nil || len(ids) > 0 && !slices.Contains(ids, id) {
			continue
		}

		p := cluster.VolumeProgress{
			ID:             id,
			Received:       state.received.Load(),
			SettingsUnread: state.settingsUnread.Load(),
		}
		if a, _ := k.currentAssignment(id); sizes && a != nil && a.home != nil {
			p.Size = a.home.measure(ctx)
		}

		list = append(list, p)
	}

	return list
}

// semaphore is a lock for as many goroutines as its capacity. A wait for it can be canceled.
type semaphore chan struct{}

func (s semaphore) lock(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s semaphore) unlock() { <-s }
