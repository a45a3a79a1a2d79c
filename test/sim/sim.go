// Package sim simulates a swarm deterministically. It runs the real store, planners and runner against simulated
// agents, users and faults, step by step on one goroutine.
//
// One seed determines every event, and the invariants are checked after every log entry. A run is exactly repeatable.
// It must be inside a testing/synctest bubble, whose clock it advances by sleeping. The daemon does not import this
// package.
//
// Together with package swarm and the end-to-end tests, it checks these invariants:
//
//  1. No acknowledged write is lost or applied twice, and no read through a manager with a leader misses one.
//  2. No two managers apply different entries at one index, and all end with identical records.
//  3. A slot has one task that should run, apart from what start-first allows and a successor that waits for its stop.
//     Task states never go back, except the desired state of a task that is taken back when its node returns. No host
//     runs two containers of one slot.
//  4. No address, port or node index is held twice. A freed address is not reused while a node routes to it.
//  5. No task runs where constraints, resources or availability forbid it, except while it is being moved.
//  6. No healthy task is stopped because a manager restarted, was replaced or lost its quorum.
//  7. Planning an already planned state yields no changes.
//  8. A task that follows its data finds the last write, unless a recovery went back to a copy. Under a lease, only its
//     primary node writes.
//  9. Two tasks of one slot never write to one followed volume.
//  10. The newest data of a volume leaves the disks only by a disk's fault or a person's word, and no task runs on an
//     empty folder in its place.
//  11. No replica starts from a new template before its pre-start hooks have succeeded. A hook runs once for an update,
//     and takes no traffic.
//  12. An image of the swarm that is in use is never given up, and has three copies again after a node is lost.
//  13. No replica gets a template before its canaries are promoted. Only a user or a lack of room keeps canaries
//     waiting.
//  14. An update stops a healthy task only when the node of its successor has the image and has created the container.
//     The exception is a subnet with no free address.
package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"shoal.dev/shoal/internal/control/planners"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/alert"
)

// Options configures a run. Zero fields take their defaults.
type Options struct {
	Steps    int // while faults are enabled; default 100
	Managers int // default 3
	Nodes    int // initial number; default 5
	// Late commits a deposed leader's entries after its successor has started, which Raft never does. Invariants that
	// claims protect must hold even then. Node capacity relies on a single planner and is not checked.
	Late bool
	// Volumes replaces the random services with a stack whose volumes are moved, lost and recovered.
	Volumes bool
	// Compose gives that stack a network and the behavior changes of 0.5.
	Compose bool
	// Hooks replaces the random services with a stack that has steps and dependencies. With Volumes, it gives steps to
	// that stack instead.
	Hooks bool
	// Canaries replaces the random services with some whose updates have canaries.
	Canaries bool
	// Policies puts the random services into stacks, some of which share a policy that changes.
	Policies bool
	// NAT puts all but four nodes behind routers whose addresses change, and blocks UDP between some nodes.
	NAT bool
	// ClockJump sets the managers' clocks a year ahead for the middle third of the steps.
	ClockJump bool
	// Planners replaces the real ones, in tests of the simulator.
	Planners []reconcile.Planner
}

// settleTimeout is how long the swarm may take to converge after the last fault, in swarm time. It covers restart
// delays and the two-minute wait for tasks that do not stop, with room to spare.
const settleTimeout = 4 * time.Minute

// runFailure is an invariant violation, with the trace that led to it.
type runFailure struct {
	Seed  uint64
	What  string
	Steps []string
}

// maxTraceLines is how much of the trace's end an error shows.
const maxTraceLines = 400

func (f *runFailure) Error() string {
	steps := f.Steps
	more := ""
	if n := len(steps) - maxTraceLines; n > 0 {
		steps, more = steps[n:], fmt.Sprintf("… %d earlier steps\n", n)
	}
	return fmt.Sprintf("seed %d: %s\n%s%s\nreplay: go test ./test/sim -run TestSimulator -sim.seed=%d",
		f.Seed, f.What, more, strings.Join(steps, "\n"), f.Seed)
}

// Stats counts the events in a run, so that tests can verify their coverage.
type Stats struct {
	Entries   int    // log entries committed
	Conflicts int    // groups rejected by the store
	Leaders   int    // elections
	Downs     int    // nodes marked down
	Started   int    // tasks started
	Failed    int    // tasks that exited unexpectedly
	Updated   int    // running tasks replaced by an update
	Paused    int    // updates paused
	Rollbacks int    // rollbacks started
	Runs      int    // job runs started by an update
	Completed int    // job tasks that succeeded
	Moved     int    // tasks moved by rebalancing
	Scheduled int    // runs started by a schedule
	Skipped   int    // scheduled runs skipped
	Scaled    int    // replica changes of autoscaled services
	Drained   int    // nodes drained
	Relabeled int    // nodes relabeled
	Writes    int    // writes to volumes
	Rehomed   int    // volumes moved
	Recovered int    // volumes recovered from a copy
	TakenVIPs int    // checks of a task that has taken its VIP
	Steps     int    // tasks of pre_start steps
	Promoted  int    // trials that ended in a promotion by time
	Condemned int    // trials that the planner rolled back
	Relayed   int    // pairs of nodes seen with a relay
	Modes     [4]int // services created: replicated, global, replicated job, global job
}

// Add adds another run's counts.
func (s *Stats) Add(o Stats) {
	s.Entries += o.Entries
	s.Conflicts += o.Conflicts
	s.Leaders += o.Leaders
	s.Downs += o.Downs
	s.Started += o.Started
	s.Failed += o.Failed
	s.Updated += o.Updated
	s.Paused += o.Paused
	s.Rollbacks += o.Rollbacks
	s.Runs += o.Runs
	s.Completed += o.Completed
	s.Moved += o.Moved
	s.Scheduled += o.Scheduled
	s.Skipped += o.Skipped
	s.Scaled += o.Scaled
	s.Drained += o.Drained
	s.Relabeled += o.Relabeled
	s.Writes += o.Writes
	s.Steps += o.Steps
	s.Promoted += o.Promoted
	s.Condemned += o.Condemned
	s.Relayed += o.Relayed
	s.Rehomed += o.Rehomed
	s.Recovered += o.Recovered
	s.TakenVIPs += o.TakenVIPs
	for i, n := range o.Modes {
		s.Modes[i] += n
	}
}

// Run simulates one seed. If an invariant is violated, the error includes the trace and how to replay it.
func Run(seed uint64, opts Options) (stats Stats, err error) {
	if opts.Steps == 0 {
		opts.Steps = 100
	}

	if opts.Managers == 0 {
		opts.Managers = 3
	}

	if opts.Nodes == 0 {
		opts.Nodes = 5
	}

	if opts.Planners == nil {
		opts.Planners = planners.All()
	}

	w := &world{
		rng:    rand.New(rand.NewPCG(seed, 1)),
		opts:   opts,
		start:  time.Now(),
		agents: map[string]*agent{},
		nat:    natWorld{homes: map[string]byte{}, blocked: map[[2]string]bool{}},
	}
	defer func() {
		stats = w.stats
		if r := recover(); r != nil {
			v, ok := r.(violation)
			if !ok { // not a violation; panic again here to keep the stack
				panic(fmt.Sprintf("seed %d: %v", seed, r))
			}

			err = &runFailure{Seed: seed, What: string(v), Steps: w.trace}
		}
	}()

	w.boot()
	if opts.Volumes {
		w.deployDataServices()
	}

	w.faults = true
	for i := range opts.Steps {
		if opts.ClockJump {
			w.jumpClocks(i)
		}
		w.step()
	}

	w.healFaults()
	if opts.Volumes || opts.Hooks {
		w.runUserCommand()
	}

	w.settle()
	for range 2 { // an idle swarm must still react to commands
		w.runUserCommand()
		w.settle()
	}

	w.checkReleased()
	return w.stats, nil
}

// violation is the panic value of a failed check. Run recovers it.
type violation string

// step advances time, may trigger a command, fault or election, and runs the planners and agents.
func (w *world) step() {
	w.sleepMillis(w.rng.IntN(600))
	switch n := w.rng.IntN(100); {
	case n < 25:
		w.runUserCommand()
	case n < 40:
		w.injectFault()
	case n < 43:
		w.changeLeader()
	}

	if w.opts.NAT {
		w.checkWays()
		if w.faultChance(30) {
			w.disturbNAT()
		}
	}

	w.deliverLateEntries()
	for range w.rng.IntN(4) {
		w.runPlanners()
	}

	for _, a := range w.sortedAgents() {
		if w.rng.IntN(3) > 0 {
			a.step()
		}
	}

	for range w.rng.IntN(3) {
		w.runPlanners()
	}
}

// sleepMillis advances the fake clock.
func (w *world) sleepMillis(ms int) { time.Sleep(time.Duration(ms) * time.Millisecond) }

// healFaults clears all faults, except that in half of the runs one node stays dead permanently.
func (w *world) healFaults() {
	w.tracef("healing")
	w.faults = false
	w.suspendSchedules()
	w.lateEntries = nil
	agents := w.sortedAgents()
	dead := -1
	if len(agents) > 2 && !w.opts.Volumes && w.rng.IntN(2) == 0 {
		dead = w.rng.IntN(len(agents))
	}

	for i, a := range agents {
		a.stallPercent = 0
		a.lossy = false
		if i == dead {
			w.tracef("%s is dead for good", a.id)
			a.alive, a.connected = false, false
			continue
		}

		a.alive = true
		a.connect()
	}
}

// areAlertsBehind reports whether the alert planner has something to write. It looks at intervals, not after each
// change.
func (w *world) areAlertsBehind() bool {
	env := reconcile.Env{Now: w.leader.store.Now(), NewID: w.newID, Observed: w.leader}
	return len(alert.Planner{}.Plan(w.leader.store.Snapshot(), "", env).Groups) > 0
}

// settle runs the swarm until it converges, and fails if it does not.
func (w *world) settle() {
	begun := time.Now()
	deadline := begun.Add(settleTimeout)
	var reason string
	for time.Now().Before(deadline) {
		w.runPlanners()
		for _, a := range w.sortedAgents() {
			a.step()
		}

		w.runPlanners()
		reason = w.unsettledReason()
		if reason == "" && time.Since(begun) < autoscaleSettleTime && w.hasAutoscaledService() {
			reason = "usage may still ask for another number of replicas"
		}

		if reason == "" && w.opts.NAT {
			reason = w.checkWays()
		}

		if reason == "" && w.areAlertsBehind() {
			reason = "the alerts wait for their next check"
		}

		if reason == "" {
			break
		}

		w.sleepMillis(200)
	}

	if reason != "" {
		w.failf("not settled %v after the last fault: %s", settleTimeout, reason)
	}

	w.checkSettled()
}
