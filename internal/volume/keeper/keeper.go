// Package keeper does a node's part for the volumes that a swarm keeps track of. As a volume's home, the node guards
// the data and serves it (home.go, serve.go, lease.go). Other nodes pull it, to keep a copy (copies.go) or to become
// the next home (move.go). The home also makes the backups (backup.go).
//
// The managers decide; the keeper only makes the node's disk agree with their records, and reports what it holds. Every
// step can be repeated, so a crash or a new record may interrupt it anywhere. It never deletes a volume's data, unless
// another node has confirmed that it received all of it.
package keeper

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	minBackoff = 20 * time.Millisecond
	// checkInterval is how often a volume is compared with its record, and the longest backoff.
	checkInterval = time.Second
	callTimeout   = 10 * time.Second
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
	// Listen opens the port on which other nodes pull data, and Dial connects to theirs.
	Listen func() (net.Listener, error)
	Dial   link.Dialer
	// FetchImage makes sure that the node has an image.
	FetchImage func(context.Context, protocol.Image) error
	// FullPercent is the disk usage that copies must not exceed; 0 means 100.
	FullPercent int
	// OpenRepository opens a backup place. An empty cacheDir means no cache.
	OpenRepository func(access cluster.BackupAccess, cacheDir string) (Repository, error)
	// Now returns the swarm time.
	Now func() time.Time
	Log *slog.Logger
}

// Keeper keeps a node's volumes and copies. It is safe for concurrent use.
type Keeper struct {
	cfg       Config
	store     *volume.Store
	rounds    frozenRounds
	copying   semaphore // bounds the memory and the load of periodic copies
	backingUp semaphore

	reassigned chan struct{} // capacity 1
	reportDue  chan struct{} // capacity 1

	mu       sync.Mutex // also guards some fields of each holding
	assigned map[string]protocol.Volume
	holdings map[string]*holding // by volume ID
	blocked  map[string]error    // why the last dial of a home's address has failed
}

// New returns a keeper. Call [Keeper.Run] to start it.
func New(cfg Config) *Keeper {
	return &Keeper{
		cfg:        cfg,
		store:      cfg.Engine.VolumeStore(),
		rounds:     frozenRounds{waiting: map[string]*frozenRound{}},
		copying:    make(semaphore, maxParallelCopies),
		backingUp:  make(semaphore, 1),
		reassigned: make(chan struct{}, 1),
		reportDue:  make(chan struct{}, 1),
		holdings:   map[string]*holding{},
		blocked:    map[string]error{},
	}
}

// Assign replaces the volumes in which the node has a part. It does not block.
func (k *Keeper) Assign(volumes []protocol.Volume) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.assigned = map[string]protocol.Volume{}
	for _, v := range volumes {
		k.assigned[v.ID] = v
	}

	for id, h := range k.holdings {
		if h.role != nil && !sameDuties(h.role.Volume, k.assigned[id]) {
			h.role.cancel()
		}
	}

	signal(k.reassigned)
	signal(k.reportDue)
}

// Run works until ctx is done. It changes nothing before the first call of Assign.
func (k *Keeper) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()

	workers.Go(func() { k.sendReports(ctx) })
	server := server{keeper: k}
	defer server.stop()

	unused := map[string]time.Time{}
	var again <-chan time.Time
	for {
		select {
		case <-k.reassigned:
		case <-again:
		case <-ctx.Done():
			return nil
		}

		k.mu.Lock()
		for id, v := range k.assigned {
			if k.holdings[id] == nil {
				h := newHolding(k, v)
				k.holdings[id] = h
				workers.Go(func() { h.run(ctx) })
			}
		}
		held := maps.Clone(k.holdings)
		k.mu.Unlock()

		again = time.After(sweepInterval)
		if err := errors.Join(server.update(ctx), k.releaseOthers(ctx, held), k.sweep(held, unused)); err != nil {
			k.cfg.Log.Warn("cannot look after the node's volumes", "error", err)
			again = time.After(callTimeout)
		}
	}
}

// WaitUsable waits until a task may use the named volumes. It calls onWait with each new reason why it may not.
func (k *Keeper) WaitUsable(ctx context.Context, names []string, onWait func(reason string)) error {
	reported := ""
	for backoff := minBackoff; ; backoff = min(2*backoff, checkInterval) {
		err := k.checkUsable(names)
		if err == nil {
			return nil
		}

		if backoff == checkInterval && err.Error() != reported { // most waits are too short to mention
			reported = err.Error()
			onWait(reported)
		}
		if !sleep(ctx, backoff) {
			return context.Cause(ctx)
		}
	}
}

func (k *Keeper) checkUsable(names []string) error {
	for id, v := range k.assignments() {
		if !slices.Contains(names, v.Name) {
			continue
		}

		r, err := k.currentRole(id)
		if err == nil && r.isHome() {
			err = r.checkUsable()
		}
		if err != nil {
			return errors.New("waiting for volume " + v.Name + ": " + err.Error())
		}
	}

	return nil
}

// assignments returns the records by ID. The map is never changed.
func (k *Keeper) assignments() map[string]protocol.Volume {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.assigned
}

var errNotReady = errors.New("the node has not caught up with the volume's record")

// currentRole returns the node's role for a volume, once its disk agrees with the latest record.
func (k *Keeper) currentRole(id string) (*role, error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	h := k.holdings[id]
	if h == nil || h.role == nil || h.role.ctx.Err() != nil {
		return nil, errNotReady
	}

	return h.role, h.role.problem
}

// Progress returns the figures of the node's volumes. With sizes, it measures those whose home it is.
func (k *Keeper) Progress(ctx context.Context, sizes bool) []cluster.VolumeProgress {
	list := []cluster.VolumeProgress{}
	for _, id := range slices.Sorted(maps.Keys(k.assignments())) {
		r, _ := k.currentRole(id)
		if r == nil {
			continue
		}

		p := cluster.VolumeProgress{ID: id, Received: r.received.Load()}
		if sizes && r.isHome() {
			p.Size = r.measure(ctx)
		}

		list = append(list, p)
	}

	return list
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// sleep reports whether d has passed before ctx was done.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// semaphore is a lock for as many holders as its capacity. A wait for it can be canceled.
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
