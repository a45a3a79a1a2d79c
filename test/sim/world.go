package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

// world holds the whole state of a run.
type world struct {
	rng         *rand.Rand
	opts        Options
	start       time.Time
	log         [][]byte // committed entries; log[0] has index 1
	managers    []*manager
	leader      *manager
	agents      map[string]*agent
	lateEntries [][]byte // from deposed leaders, still to be committed
	checker     *checker
	faults      bool             // fault injection is enabled
	loads       map[string]int64 // total CPU usage in billionths, by service ID
	lastWrites  map[string]int   // by volume name; see disk
	release     int              // the latest of a run with hooks or canaries
	nat         natWorld
	idCount     int
	trace       []string
	stats       Stats
	// onNote and onViolation replace the trace and the panic in an [Audit].
	onNote, onViolation func(string)
}

// manager simulates a manager: a replica, plus a runner while it is the leader.
type manager struct {
	world         *world
	name          string
	store         *store.Store
	runner        *reconcile.Runner
	leaderSince   time.Time
	runnerStarted bool
	lastHeard     map[string]time.Time
	applied       map[string]uint64
	deposed       bool // it lost leadership, but its runner may still be planning
}

func (w *world) tracef(format string, args ...any) {
	if w.onNote != nil {
		w.onNote(fmt.Sprintf(format, args...))
		return
	}

	prefix := fmt.Sprintf("%9.3fs #%d ", time.Since(w.start).Seconds(), len(w.log))
	w.trace = append(w.trace, prefix+fmt.Sprintf(format, args...))
}

// failf reports an invariant violation. Outside an [Audit], it aborts the run.
func (w *world) failf(format string, args ...any) {
	if w.onViolation != nil {
		w.onViolation(fmt.Sprintf(format, args...))
		return
	}

	w.tracef("VIOLATION: "+format, args...)
	panic(violation(fmt.Sprintf(format, args...)))
}

// faultChance returns true with the given probability while faults are enabled, and false otherwise.
func (w *world) faultChance(percent int) bool { return w.faults && w.rng.IntN(100) < percent }

// newID returns a unique ID. Like real IDs, they do not sort in order of creation.
func (w *world) newID() string {
	w.idCount++
	return fmt.Sprintf("%06x-%d", w.rng.IntN(1<<24), w.idCount)
}

func (w *world) sortedAgents() []*agent {
	var agents []*agent
	for _, id := range slices.Sorted(maps.Keys(w.agents)) {
		agents = append(agents, w.agents[id])
	}
	return agents
}

func (w *world) boot() {
	w.checker = newChecker(w)
	for i := range w.opts.Managers {
		m := &manager{world: w, name: fmt.Sprintf("m%d", i+1), store: store.New()}
		m.store.SetProposer(m)
		w.managers = append(w.managers, m)
	}

	w.electLeader(w.managers[0])
	s := &cluster.Swarm{Level: cluster.Level}
	s.ID = "swarm-id"
	if n := int64(w.rng.IntN(4)); n < 3 {
		s.Spec.Orchestration.TaskHistoryRetentionLimit = &n
	}

	w.update("swarm init", func(tx *store.Tx) error { tx.Write(store.Create(s)); return nil })
	all := newNetworks(w.rng.IntN(4) == 0)
	w.update("networks", func(tx *store.Tx) error {
		for _, n := range all {
			tx.Write(store.Create(n.Clone()))
		}

		return nil
	})

	for range w.opts.Nodes {
		w.addNode()
	}
}

// electLeader makes m the leader, without telling its predecessor.
func (w *world) electLeader(m *manager) {
	w.stats.Leaders++
	w.tracef("%s leads", m.name)
	if old := w.leader; old != nil && old != m {
		old.deposed = true
	}

	w.leader = m
	m.stopRunner()
	m.deposed = false
	m.runnerStarted = false
	m.leaderSince = m.store.Now()
	m.lastHeard = map[string]time.Time{}
	m.applied = map[string]uint64{}
	m.runner = reconcile.NewRunner(reconcile.Config{
		Store:    m.store,
		Observed: m,
		Planners: w.opts.Planners,
		NewID:    w.newID,
		Log:      slog.New(slog.DiscardHandler),
	})

	for _, a := range w.sortedAgents() {
		if a.connected {
			a.connect() // start a session with the new leader
		}
	}
}

func (m *manager) stopRunner() {
	if m.runner != nil {
		m.runner.Close()
		m.runner = nil
	}
}

func (w *world) changeLeader() {
	var others []*manager
	for _, m := range w.managers {
		if m != w.leader {
			others = append(others, m)
		}
	}

	if w.rng.IntN(4) == 0 || len(others) == 0 {
		w.electLeader(w.leader) // it lost leadership and won again
		return
	}

	w.electLeader(others[w.rng.IntN(len(others))])
}

// runPlanners steps the leader's runner, and sometimes that of a deposed leader.
func (w *world) runPlanners() {
	for _, m := range w.managers {
		if m != w.leader && m.runner != nil && (!m.deposed || w.rng.IntN(3) == 0) {
			if _, err := m.runner.Step(context.Background(), m.store.Now()); err != nil || w.rng.IntN(2) == 0 {
				m.stopRunner()
			}
		}
	}

	m := w.leader
	if !m.runnerStarted {
		if _, err := m.runner.Begin(context.Background()); err != nil {
			return
		}

		m.runnerStarted = true
	}

	for range 4 { // a round that writes is followed by another at once
		m.catchUp()
		w.checker.roundIndex = uint64(len(w.log))
		next, err := m.runner.Step(context.Background(), m.store.Now())
		if err != nil || m != w.leader || m.runner == nil {
			return
		}

		if next.IsZero() || next.After(m.store.Now()) {
			if m.store.Index() == w.checker.roundIndex {
				return
			}
		}
	}
}

var errUnknownOutcome = errors.New("the outcome is not known")

// Propose implements [store.Proposer]. It injects faults between a plan and its commit.
func (m *manager) Propose(_ context.Context, entry []byte) (*store.Result, error) {
	w := m.world
	if m != w.leader {
		if w.opts.Late && m.deposed && w.faults {
			w.lateEntries = append(w.lateEntries, entry)
			w.tracef("%s: an old leader's entry is on its way", m.name)
			return nil, errUnknownOutcome
		}

		return nil, store.ErrNotLeader
	}

	m.catchUp()
	switch {
	case w.faultChance(1):
		w.tracef("an entry is lost")
		return nil, errUnknownOutcome
	case w.faultChance(1):
		w.tracef("an entry is lost with its leader")
		w.changeLeader()
		return nil, errUnknownOutcome
	case w.faultChance(1):
		w.commitEntry(entry)
		w.tracef("an entry is committed and its leader does not learn it")
		w.changeLeader()
		return nil, errUnknownOutcome
	}

	res := w.commitEntry(entry)
	m.catchUp()
	return res, nil
}

// commitEntry appends an entry to the log and checks it.
func (w *world) commitEntry(entry []byte) *store.Result {
	w.log = append(w.log, entry)
	w.stats.Entries++
	res := w.checker.apply(uint64(len(w.log)), entry)
	for _, err := range res.Groups {
		if err != nil {
			w.stats.Conflicts++
		}
	}

	return res
}

// catchUp applies the committed entries that the replica lacks.
func (m *manager) catchUp() {
	for i := m.store.Index(); i < uint64(len(m.world.log)); i++ {
		m.store.Apply(i+1, m.world.log[i])
	}
}

func (w *world) deliverLateEntries() {
	for len(w.lateEntries) > 0 && w.rng.IntN(2) == 0 {
		e := w.lateEntries[0]
		w.lateEntries = w.lateEntries[1:]
		w.tracef("an old leader's entry arrives")
		w.commitEntry(e)
	}
}

// update writes through the leader and reports success. It traces command unless that is empty.
func (w *world) update(command string, fn func(*store.Tx) error) bool {
	w.leader.catchUp()
	_, err := w.leader.store.Update(context.Background(), fn)
	if command != "" {
		if err != nil {
			w.tracef("%s: %v", command, err)
		} else {
			w.tracef("%s", command)
		}
	}

	return err == nil
}

// LastHeard implements [reconcile.Observed], as do the next three methods.
func (m *manager) LastHeard(id string) (time.Time, bool) {
	t, ok := m.lastHeard[id]
	return t, ok
}

func (m *manager) LeaderSince() time.Time { return m.leaderSince }

func (m *manager) Applied(id string) uint64 { return m.applied[id] }

func (m *manager) Usage(id string) (cluster.Usage, bool) { return m.world.taskUsage(m, id) }

// snapshot returns the committed records.
func (w *world) snapshot() *store.Snapshot { return w.checker.store.Snapshot() }

func taskOf(s *store.Snapshot, id string) *cluster.Task {
	t, _ := store.Get[*cluster.Task](s, id)
	return t
}

func nodeReady(n *cluster.Node) bool { return n.Status.State == swarm.NodeStateReady }

// nodeSchedulable reports whether the node accepts new tasks.
func nodeSchedulable(n *cluster.Node) bool {
	return nodeReady(n) && n.Spec.Availability == swarm.NodeAvailabilityActive
}

// nodeEvictsTasks reports whether the node's tasks must be replaced elsewhere.
func nodeEvictsTasks(n *cluster.Node) bool {
	return n.Status.State == swarm.NodeStateDown || n.Spec.Availability == swarm.NodeAvailabilityDrain
}
