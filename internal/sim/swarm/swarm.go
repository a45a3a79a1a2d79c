// Package swarm is the simulator's upper level: a whole swarm in one process. Its hosts run daemons as package node wires
// them, each with its own Raft, log on a disk, store, runner, dispatcher, agent and links with their certificates; only
// the containers, the kernel and the network between hosts are in memory.
//
// It decides what goes wrong and when: a schedule that is a function of the seed. It owns the hosts, their disks and the
// network, works at the control API of every manager meanwhile, and checks what DESIGN.md says must never happen, that no
// acknowledged write is lost or doubled, that every answer fits one order of all requests (porcupine), and that the swarm
// comes to rest after the last fault. It must run in a testing/synctest bubble. The schedule of a seed is always the
// same; how goroutines take turns within the same instant is not, so a seed that failed may have to be run some times.
// It never looks into a daemon to steer it, and nothing in the daemon imports it.
//
// Time is the bubble's and passes alike on all hosts. What managers stamp the swarm's log with is each host's own clock,
// which jumps; certificates are judged by the bubble's, and clocks that differ there are tested in packages pki and link.
package swarm

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"shoal.dev/shoal/internal/sim"
)

// runOptions says how a run goes.
type runOptions struct {
	// Dir is where the hosts' disks are.
	Dir string
	// Length is how long things go wrong; 0 is a minute.
	Length time.Duration
	// CertValidity is for how long nodes' certificates are good; 0 is the swarm's default.
	CertValidity time.Duration
	// Log gets what daemons log; it may be nil.
	Log *slog.Logger
}

// runStats counts what happened, to show that a run is not empty.
type runStats struct {
	Entries, Faults, Crashes, Forced int
	// Forced are swarms that lost their majority for good and went on with a manager that was forced.
	// Writes were acknowledged or refused for a reason, Reads answered, Stale answered without a quorum, Refused for want
	// of a leader, Lost are writes of which nobody knows what became of them.
	Writes, Reads, Stale, Refused, Lost int
	// Slowest is the longest time until a swarm was at rest after the last fault.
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

// runResult is a run that is over.
type runResult struct {
	Stats runStats
	Seed  uint64
	world *world
}

// Trace is what happened, in the order of time.
func (r *runResult) Trace() []string { return r.world.trace }

// Check says what must not have happened, nil if nothing did. It searches for an order of the requests, in real time, so
// it must be called outside of the bubble.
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

// newWorld makes hosts whose daemons run and that are in no swarm.
func newWorld(seed uint64, hosts int, o runOptions) *world {
	w := &world{
		opts:  o,
		seed:  seed,
		start: time.Now(),
		net:   newFabric(seed),
		log:   map[uint64][32]byte{},
	}
	w.hist.ops, w.hist.valueByVersion = map[string][]porcupine.Operation{}, map[string]string{}
	w.audit = sim.NewAudit(w.traceLocked, w.failLocked)
	ctx, cancel := context.WithCancel(context.Background())
	var helpers sync.WaitGroup
	helpers.Go(func() { w.net.run(ctx) })
	for i := range hosts {
		h := newHost(w, i+1)
		w.hosts = append(w.hosts, h)
		h.start()
	}

	helpers.Go(func() { w.watchAddresses(ctx) })
	w.close = func() {
		w.closed.Store(true)
		for _, h := range w.hosts {
			h.stop()
			h.mu.Lock()
			last := h.lastProc
			h.mu.Unlock()
			<-last.done
			if e := h.currentEngine(); e != nil {
				e.Close()
			}
		}

		cancel()
		helpers.Wait()
	}
	return w
}

// createSwarm makes the hosts a swarm, the first of them managers.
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

// runSeed is one run of a seed. Its error says that the run could not begin.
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

// finish ends the load and waits until the swarm has settled.
func (w *world) finish(work *workload) {
	time.Sleep(10 * time.Second) // the load goes on for a while without faults
	work.stop()
	w.settle()
	work.inspectAll()
}

func (w *world) result() *runResult {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := &w.stats
	s.Writes, s.Reads, s.Stale, s.Refused, s.Lost = w.hist.acked, w.hist.reads, w.hist.stale, w.hist.refused, w.hist.lost
	return &runResult{Stats: *s, Seed: w.seed, world: w}
}
