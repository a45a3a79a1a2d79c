// Package swarm simulates a whole swarm in one process. Each host runs a real daemon from package node, with its own
// Raft log on disk, store, planners, dispatcher, agent and TLS links. Only the containers, the kernel and the network
// between hosts are fakes.
//
// A run injects faults from a seeded schedule while clients use the API of every manager. It checks the invariants of
// [sim.Audit], that no acknowledged write is lost or duplicated, that the responses are linearizable (with
// porcupine), and that the swarm converges after the last fault. It never steers a daemon from the inside, and no
// daemon code imports it.
//
// With runOptions.Volumes, the hosts also run keepers on real folders, to test that no last copy of data is lost.
//
// The files stack*.go are the world in which the real client, the real edge and an application's programs meet. A
// history (stackhistory.go) is a text with one step on a line: a command of the client, an edit of the user's folder,
// or an event (stacksteps.go). The application (stackapp.go) has programs that listen, connect and write
// (stackprograms.go), and visitors (stackvisitors.go). After each step an oracle checks the rules of stackfindings.go.
// [CheckWalk] crosses states, commands and ways back (stackwalk.txt). The tests are in cmd/shoal, which has the client.
//
// A run must be inside a testing/synctest bubble. A seed always yields the same schedule, but goroutine order within
// one instant varies, so a failure may take several runs to reproduce.
//
// All hosts share the bubble's time. Managers stamp log entries with their host's clock, which faults can shift.
// Certificates are verified against the bubble's time; packages pki and link test clock skew there.
package swarm

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/test/sim"
)

// runOptions configures a run.
type runOptions struct {
	// Dir holds the hosts' data directories.
	Dir string
	// Length is the period in which faults start. The default is a minute.
	Length time.Duration
	// CertValidity is the lifetime of node certificates, or 0 for the swarm's default.
	CertValidity time.Duration
	// HistorySize is the daemons' history-size. By default they report their usage but keep none.
	HistorySize string
	// Volumes gives each host a folder of volumes, a keeper and a hostname of its own.
	Volumes bool
	// StartsFirst means that some service is start-first, so that a slot may have two containers.
	StartsFirst bool
	// Equip, if set, changes the machine that a daemon gets. It must not call the host's methods.
	Equip func(*host, *node.Machine)
	// MountDisks, if set, is called at each boot of a host, before its volumes are opened.
	MountDisks func(*host) error
	// AcceptRequests, if set, gives each host the real edge. It returns the handler for a connection to a port of a
	// running container, or nil to refuse the connection.
	AcceptRequests func(c container.Summary, port uint16) http.Handler
	// RunChild, if set, does the work of the process that deploys from Git.
	RunChild func(context.Context, child.Call) error
	// Log receives the daemons' logs. It may be nil.
	Log *slog.Logger
	// OnLogWrite, if set, is called after each write to a host's Raft log.
	OnLogWrite func(*host)
}

// runStats counts events, to show that a run exercised the swarm.
type runStats struct {
	Entries int
	Faults  int
	Crashes int
	Forced  int // uses of --force-new-cluster

	Writes  int // writes with a definite outcome
	Reads   int // consistent reads
	Stale   int // reads served without a quorum
	Refused int // requests rejected for lack of a leader
	Lost    int // writes with an unknown outcome

	// Slowest is the longest time that a swarm took to settle.
	Slowest time.Duration
}

// Add adds another run's counts.
func (s *runStats) Add(o runStats) {
	s.Entries += o.Entries
	s.Faults += o.Faults
	s.Crashes += o.Crashes
	s.Forced += o.Forced
	s.Writes += o.Writes
	s.Reads += o.Reads
	s.Stale += o.Stale
	s.Refused += o.Refused
	s.Lost += o.Lost
	s.Slowest = max(s.Slowest, o.Slowest)
}

// runResult holds a finished run.
type runResult struct {
	Stats runStats
	Seed  uint64
	world *world
}

// Trace returns the run's events in chronological order.
func (r *runResult) Trace() []string { return r.world.trace }

// Check returns the run's violations as an error, or nil. The linearizability check uses real time, so call it
// outside the bubble.
func (r *runResult) Check() error {
	what := r.world.violations
	if err := r.world.hist.check(); err != nil {
		what = append(what, err.Error())
	}
	if len(what) == 0 {
		return nil
	}

	return fmt.Errorf("seed %d: %s", r.Seed, strings.Join(what, "\n"))
}

// newWorld starts the given number of hosts. They are not in a swarm yet.
func newWorld(seed uint64, hosts int, o runOptions) *world {
	w := &world{
		opts:  o,
		seed:  seed,
		start: time.Now(),
		net:   newFabric(seed),
		log:   map[uint64][32]byte{},
	}
	w.hist.ops = map[string][]porcupine.Operation{}
	w.hist.valueByVersion = map[string]string{}
	w.audit = sim.NewAudit(w.traceLocked, w.failLocked)
	for i := range hosts {
		h := newHost(w, i+1)
		w.hosts = append(w.hosts, h)
		h.start()
	}

	w.startPolling()
	w.close = func() {
		w.closed.Store(true)
		for _, h := range w.hosts {
			h.stop()
			h.mu.Lock()
			last := h.lastProc
			h.mu.Unlock()
			<-last.done
			h.closeEdge()
			if e := h.currentEngine(); e != nil {
				e.Close()
			}
		}

		w.stopPolling()
	}

	return w
}

// startPolling starts the periodic checks of connections and containers, which run until stopPolling is called.
func (w *world) startPolling() {
	ctx, cancel := context.WithCancel(context.Background())
	var helpers sync.WaitGroup
	helpers.Go(func() { w.net.run(ctx) })
	helpers.Go(func() { w.watchContainers(ctx) })

	w.stopPolling = func() {
		cancel()
		helpers.Wait()
	}
}

// createSwarm joins all hosts into a swarm. The first hosts become its managers.
func (w *world) createSwarm(managers int) error {
	if err := w.initSwarm(w.hosts[0], false); err != nil {
		return err
	}

	for i, h := range w.hosts[1:] {
		if err := w.join(h, i+1 < managers, w.hosts[0]); err != nil {
			return err
		}
	}

	return nil
}

// runSeed runs one seed. An error means that the setup failed; see [runResult.Check] for violations.
func runSeed(seed uint64, o runOptions) (*runResult, error) {
	if o.Length == 0 {
		o.Length = time.Minute
	}

	s := newSchedule(seed, o.Length)
	w := newWorld(seed, s.managers+s.workers, o)
	defer w.close()

	w.tracef("seed %d: %d managers, %d workers", seed, s.managers, s.workers)
	if err := w.createSwarm(s.managers); err != nil {
		return nil, fmt.Errorf("seed %d: making the swarm: %w", seed, err)
	}

	work := w.startWorkload()
	w.injectFaults(s.faults)
	w.heal()
	w.stats.Faults = len(s.faults)
	if s.force && w.forceNewCluster(work) {
		after := newSchedule(mix(seed, uint64(s.managers)), o.Length/2).faults
		w.injectFaults(clampHosts(after, len(w.hosts)))
		w.heal()
		w.stats.Faults += len(after)
	}

	w.finish(work)
	return w.result(), nil
}

// finish stops the workload, waits for the swarm to settle and reads the final state.
func (w *world) finish(work *workload) {
	time.Sleep(10 * time.Second) // run the workload without faults for a while
	work.stop()
	w.settle()
	work.inspectAll()
}

func (w *world) result() *runResult {
	w.mu.Lock()
	defer w.mu.Unlock()

	s := &w.stats
	s.Writes = w.hist.acked
	s.Reads = w.hist.reads
	s.Stale = w.hist.stale
	s.Refused = w.hist.refused
	s.Lost = w.hist.lost
	return &runResult{Stats: *s, Seed: w.seed, world: w}
}
