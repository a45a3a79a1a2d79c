package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/lab"
)

// Options selects what to measure.
type Options struct {
	Runs  int            // per measurement
	Only  *regexp.Regexp // selects measurements by name; nil for all
	Sides []Side         // daemons to compare; at least one
	Out   io.Writer      // for progress
	// Systemd gives all hosts systemd as PID 1, and its cgroup driver.
	Systemd bool
}

// Side is one of the daemons being compared.
type Side struct {
	Name    string // as shown in the table, with the version
	Daemon  string // absolute path; defaults to shoald
	Runtime string // shoald's OCI runtime; empty for its default
	Kind    Kind
}

func (s Side) isDocker() bool { return filepath.Base(s.Daemon) == "dockerd" }

// Images in the lab's registry.
const (
	helloImage = "hello:1"
	shellImage = "busybox:latest"
)

// measurement is one part of the benchmark. Each gets a fresh swarm, so that none affects another.
type measurement struct {
	name            string
	nodes, managers int                                            // per side; 0 managers means no swarm
	prepare         func(context.Context, *testbed, *Report) error // runs once; may be nil
	run             func(context.Context, *testbed, *Report, int) error
}

// measurements returns all measurements in order. Most swarms have three managers, to match the reference figures for
// Docker.
func measurements() []measurement {
	return []measurement{
		{"containers", 1, 0, nil, measureContainers},
		{"phases", 1, 0, warmUp, measurePhases},
		{"probe", 1, 0, prepareBareProbe(plainContainer), measureProbe(plainContainer)},
		{"probe with mounts", 1, 0, prepareBareProbe(containerWithMounts), measureProbe(containerWithMounts)},
		{"memory", 1, 0, nil, measureMemory},
		{"logs", 1, 0, nil, measureLogs},
		{"commands", 1, 1, workload(1).prepareCommands, workload(1).measureCommands},
		{"commands at ten times", 1, 1, workload(10).prepareCommands, workload(10).measureCommands},

		{"idle", 3, 3, nil, measureIdle},
		{"start 1", 3, 3, nil, measureStart(1, plainContainer)},
		{"start 10", 3, 3, nil, measureStart(10, plainContainer)},
		{"start 100", 3, 3, prepareBareReplicas(100, plainContainer), measureStart(100, plainContainer)},
		{
			"start 100 with mounts", 3, 3,
			prepareBareReplicas(100, containerWithMounts), measureStart(100, containerWithMounts),
		},
		{"update", 3, 3, prepareUpdate, measureUpdate},
		{"stack", 3, 3, nil, measureStack},
		{"empty stack", 3, 3, nil, measureEmptyStack},
		{"deploy", 3, 3, prepareDeploy, measureChange},
		{"operations", 1, 1, nil, measureOperations},
		{"changed file", 1, 1, nil, measureChangedFile},
		{"import", 1, 1, nil, measureImport},
		{"guestbook", 1, 1, prepareGuestbook, measureGuestbook},
		{"waking", 1, 1, prepareWaking, measureWaking},
		{"waking the guestbook", 1, 1, prepareWakingGuestbook, measureWakingGuestbook},
		{"boot", 1, 1, prepareBoot, measureBoot},
		{"slow registry", 1, 1, prepareSlowRegistry, measureSlowRegistry},
		{"ssh", 1, 1, prepareSSH, measureSSH},
		{"fan-out", 5, 3, nil, measureFanOut},
		{"service logs", 3, 3, prepareServiceLogs, measureServiceLogs},
		{"creations", 3, 3, nil, measureCreations},
		{"leader", 3, 3, createSurvivor, measureLeaderLoss},
		{"failover", 3, 3, nil, measureFailover},
		{"membership", 3, 1, nil, measureMembership},
		{"worker", 4, 3, createSurvivor, measureWorkerLoss},
		{"anywhere", 3, 3, nil, measureRemoteExec},
		{"following", 1, 1, prepareFollowing, measureFollowing},
		{"listener", 3, 3, prepareListener, measureListener},
		{"traffic", 2, 1, prepareTraffic, measureTraffic},
		{"lists", 2, 1, prepareLists, measureLists},
	}
}

// Names returns the names of all measurements, in order.
func Names() []string {
	var names []string
	for _, m := range measurements() {
		names = append(names, m.name)
	}
	return names
}

// selectSides returns the sides that m compares.
func (m measurement) selectSides(all []Side) []Side {
	switch m.name {
	case "probe", "probe with mounts", "start 100", "start 100 with mounts":
		return all
	}

	all = slices.DeleteFunc(slices.Clone(all), func(s Side) bool { return s.Kind != Orchestrator })
	switch m.name {
	case "traffic", "lists": // Docker's routing mesh needs IPVS, which some kernels lack
		all = slices.DeleteFunc(all, Side.isDocker)
	case "following", "ssh", "changed file", "import": // neither Docker nor an older Shoal has these
		return all[:1]
	case "operations": // Docker has no Compose commands for a swarm
		all = slices.DeleteFunc(all, Side.isDocker)
	case "listener": // compares two ways into this version
		return all[:1]
	case "containers", "phases", "start 1", "start 10", "update", "anywhere":
		return all
	}

	// One runtime is enough for the rest. A second side of the same binary would also share its pages and lower PSS.
	return slices.CompactFunc(all, func(a, b Side) bool { return a.Daemon == b.Daemon })
}

// countRuns returns how often m runs. The shortest measurements are the noisiest, and cheap to repeat.
func (m measurement) countRuns(requested int) int {
	if m.name == "start 1" || m.name == "waking" {
		return 3 * requested
	}
	if m.name == "following" { // a run takes minutes
		return min(requested, 3)
	}
	return requested
}

// idlePeriod is how long an idle swarm is observed. It spans whole rounds of the work that recurs every 2, 5, 10 or 15
// seconds, and is long enough that one garbage collection does not decide the figure.
const idlePeriod = 30 * time.Second

// runTimeout limits one run of one measurement.
const runTimeout = 3 * time.Minute

// Run runs the measurements and adds their figures to r. A failed measurement is recorded in r and does not stop the
// others.
func Run(ctx context.Context, l *lab.Lab, o Options, r *Report) error {
	for _, m := range measurements() {
		if o.Only != nil && !o.Only.MatchString(m.name) {
			continue
		}

		fmt.Fprintf(o.Out, "%s:", m.name)
		if err := m.runAll(ctx, l, o, r); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}

			fmt.Fprintf(o.Out, " %v", err)
			r.Failed = append(r.Failed, fmt.Sprintf("%s: %v", m.name, err))
		}

		fmt.Fprintln(o.Out)
	}

	return nil
}

func (m measurement) runAll(ctx context.Context, l *lab.Lab, o Options, r *Report) (err error) {
	sides := m.selectSides(o.Sides)
	setupCtx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()

	testbeds, err := newTestbeds(setupCtx, l, sides, m, o.Systemd)
	defer func() {
		for _, tb := range testbeds {
			tb.close()
		}
	}()
	if err != nil {
		return err
	}

	if m.prepare != nil {
		for i, tb := range testbeds {
			if err := m.prepare(setupCtx, tb, r); err != nil {
				return fmt.Errorf("%s: %w", sides[i].Name, err)
			}
		}
	}

	for i := range m.countRuns(o.Runs) {
		fmt.Fprintf(o.Out, " %d", i+1)
		// Alternate the sides, so that background load affects them equally.
		for j, tb := range testbeds {
			r.side = sides[j].Name
			runCtx, cancel := context.WithTimeout(ctx, runTimeout)
			err := m.run(runCtx, tb, r, i)
			cancel()
			if err != nil {
				return fmt.Errorf("%s, run %d: %w", r.side, i+1, err)
			}
		}
	}

	return nil
}

// measureIdle measures the memory and CPU use of each daemon in an idle swarm.
func measureIdle(ctx context.Context, tb *testbed, r *Report, _ int) error {
	wait := time.NewTimer(idlePeriod)
	defer wait.Stop()

	before, err := tb.daemonCPU()
	if err != nil {
		return err
	}

	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-wait.C:
	}

	after, err := tb.daemonCPU()
	if err != nil {
		return err
	}

	r.record("idle CPU of a manager", "% of a core",
		100*(after-before).Seconds()/idlePeriod.Seconds()/float64(len(tb.clients)))
	for n := range tb.clients {
		mb, err := tb.daemonPSS(n + 1)
		if err != nil {
			return err
		}

		r.record("idle memory of a manager, engine included (PSS)", "MB", mb)
	}

	return nil
}

// measureStart measures the time from creating a service until all its tasks run, and from removing it until all its
// containers are gone. The image is already pulled.
func measureStart(tasks int, kind containerKind) func(context.Context, *testbed, *Report, int) error {
	return func(ctx context.Context, tb *testbed, r *Report, run int) error {
		replicas := tb.newReplicaSet(tasks, kind, run)
		start, err := tb.measureCost(func() error { return replicas.start(ctx) })
		if err != nil {
			return err
		}

		end, err := tb.measureCost(func() error { return replicas.remove(ctx) })
		if err != nil {
			return err
		}

		count := fmt.Sprint(tasks, kind.suffix)
		r.record("service create until "+count+" run", "s", start.wall.Seconds())
		r.record("service rm until "+count+" are gone", "s", end.wall.Seconds())
		if tasks == 1 { // answering the polls costs the daemons more than the task
			return nil
		}

		r.recordCPU("task's start, of "+count, start, tasks)
		r.recordCPU("task's end, of "+count, end, tasks)
		r.recordCPU("task's start and end, of "+count, start.plus(end), tasks)
		return nil
	}
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

const (
	// concurrentWriters is the number of clients that create services at once.
	concurrentWriters = 64
	// The load stops after maxCreations or creationTimeout, whichever comes first.
	maxCreations    = 4000
	creationTimeout = 8 * time.Second
)

// measureCreations measures how many zero-replica services three managers can create per second.
func measureCreations(ctx context.Context, tb *testbed, r *Report, run int) error {
	loadCtx, cancel := context.WithTimeout(ctx, creationTimeout)
	defer cancel()

	var next, done atomic.Int64
	var wg sync.WaitGroup
	ids := make(chan string, maxCreations)
	errs := make(chan error, concurrentWriters)

	begin := time.Now()
	for i := range concurrentWriters {
		c, err := tb.newClient(i%len(tb.clients) + 1)
		if err != nil {
			return err
		}
		defer c.Close()

		wg.Go(func() {
			for loadCtx.Err() == nil {
				n := next.Add(1)
				if n > maxCreations {
					return
				}

				id, err := createReplicated(loadCtx, c, fmt.Sprintf("c%d-%d", run, n), 0)
				if err != nil {
					if loadCtx.Err() == nil {
						errs <- err
					}

					return
				}

				done.Add(1)
				ids <- id
			}
		})
	}

	wg.Wait()
	took := time.Since(begin)
	close(ids)
	r.record(fmt.Sprintf("service creations, %d clients, three managers", concurrentWriters),
		"/s", float64(done.Load())/took.Seconds())

	select {
	case err := <-errs:
		return err
	default:
	}

	return tb.removeServices(ctx, ids)
}

// removeServices removes services concurrently, so that the next run starts with none.
func (tb *testbed) removeServices(ctx context.Context, ids <-chan string) error {
	var wg sync.WaitGroup
	var failed atomic.Pointer[error]
	for i := range concurrentWriters {
		c := tb.clients[i%len(tb.clients)]
		wg.Go(func() {
			for id := range ids {
				if _, err := c.ServiceRemove(ctx, id, client.ServiceRemoveOptions{}); err != nil {
					failed.Store(&err)
				}
			}
		})
	}

	wg.Wait()
	if err := failed.Load(); err != nil {
		return *err
	}

	return nil
}

// survivorService is the name of the service that must survive the loss of a node.
const survivorService = "six"

func createSurvivor(ctx context.Context, tb *testbed, _ *Report) error {
	if _, err := tb.createService(ctx, 1, survivorService, 6); err != nil {
		return err
	}
	return tb.waitRunning(ctx, 1, survivorService, 6, nil)
}

// measureLeaderLoss measures the time from the leader's power loss until another manager accepts a write, until the
// node is marked down, and until its tasks run elsewhere.
func measureLeaderLoss(ctx context.Context, tb *testbed, r *Report, run int) error {
	lost, err := tb.findLeader(ctx)
	if err != nil {
		return err
	}

	via := lost%3 + 1
	id, err := tb.waitNodeState(ctx, via, lost, swarm.NodeStateReady)
	if err != nil {
		return err
	}

	begin := time.Now()
	if err := tb.lab.Kill(ctx, tb.base+lost); err != nil {
		return err
	}
	if err := tb.waitWriteAccepted(ctx, via, fmt.Sprintf("after-%d", run)); err != nil {
		return err
	}

	r.record("leader killed until the next change is accepted", "s", time.Since(begin).Seconds())
	return tb.measureRecovery(ctx, r, "leader", via, lost, id, begin)
}

// measureWorkerLoss measures the time from a worker's power loss until it is marked down, and until its tasks run
// elsewhere.
func measureWorkerLoss(ctx context.Context, tb *testbed, r *Report, _ int) error {
	const lost = 4
	id, err := tb.waitNodeState(ctx, 1, lost, swarm.NodeStateReady)
	if err != nil {
		return err
	}

	begin := time.Now()
	if err := tb.lab.Kill(ctx, tb.base+lost); err != nil {
		return err
	}

	return tb.measureRecovery(ctx, r, "worker", 1, lost, id, begin)
}

// measureRecovery records the figures after a node loss. It then restarts the node and redistributes the tasks for
// the next run.
func (tb *testbed) measureRecovery(
	ctx context.Context,
	rep *Report,
	role string,
	via, lost int,
	id string,
	begin time.Time,
) error {
	if _, err := tb.waitNodeState(ctx, via, lost, swarm.NodeStateDown); err != nil {
		return err
	}

	rep.record(role+" killed until its node is down", "s", time.Since(begin).Seconds())
	if err := tb.waitRunning(ctx, via, survivorService, 6, map[string]bool{id: true}); err != nil {
		return err
	}

	rep.record(role+" killed until its tasks run elsewhere", "s", time.Since(begin).Seconds())
	if err := tb.lab.Start(ctx, tb.base+lost); err != nil {
		return err
	}
	if _, err := tb.waitNodeState(ctx, via, lost, swarm.NodeStateReady); err != nil {
		return err
	}

	for _, replicas := range []uint64{0, 6} {
		if err := tb.scaleSurvivor(ctx, via, replicas); err != nil {
			return err
		}
	}

	return nil
}

// scaleSurvivor scales survivorService and waits for its tasks.
func (tb *testbed) scaleSurvivor(ctx context.Context, via int, replicas uint64) error {
	c := tb.clients[via-1]
	err := poll(ctx, 50*time.Millisecond, func() error {
		s, err := c.ServiceInspect(ctx, survivorService, client.ServiceInspectOptions{})
		if err != nil {
			return err
		}
		if s.Service.Spec.Mode.Replicated == nil {
			return errors.New("it is not replicated")
		}

		s.Service.Spec.Mode.Replicated.Replicas = &replicas
		_, err = c.ServiceUpdate(ctx, s.Service.ID, client.ServiceUpdateOptions{
			Version: s.Service.Version,
			Spec:    s.Service.Spec,
		})
		return err
	})
	if err != nil {
		return err
	}

	return tb.waitRunning(ctx, via, survivorService, int(replicas), nil)
}
