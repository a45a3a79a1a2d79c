package scale

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/bench"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
)

// HollowOptions configures the benchmark with hollow nodes, which are simulated workers that run no containers.
type HollowOptions struct {
	Nodes, Services, Tasks int // Tasks is the total over all services
	// Runs is the number of times each request is timed.
	Runs int
	// Profile is the directory for the manager's heap and CPU profiles, or "" for none.
	Profile string
	// Storm replaces the measurements of one manager by a storm on three.
	Storm bool
	// Base is the directory with another build's shoald, or "". That build makes the swarm and is measured at rest.
	// This one then takes its place, and only its restart and its rest are measured.
	Base string
	// Busy is the number of busy loops that run during the restart. With any, nothing else is measured of this build
	// but its rest.
	Busy int
	Out  io.Writer
}

// The addresses exist only in the benchmark's network namespace.
const (
	hollowAddr   = "198.18.0.1" // the first manager's
	hollowSubnet = "198.19.0.0/16"
	managerPort  = ":2377"
)

const (
	// settleTime is how long a manager is left alone before its memory counts as steady.
	settleTime = 15 * time.Second
	// restTime is how long its CPU is measured after that.
	restTime = 20 * time.Second
	// readyTimeout limits the wait for a manager to start, and for the nodes to have their sessions.
	readyTimeout = 3 * time.Minute
)

// Hollow measures a single manager with hollow nodes, before and after a restart, or three in a storm. A manager is a
// complete shoald, so the caller must be root and have its own network and mount namespaces.
func Hollow(ctx context.Context, o HollowOptions, r *bench.Report) (err error) {
	if err := runIP(ctx,
		"link set lo up", "addr add "+hollowAddr+"/32 dev lo", "route add local "+hollowSubnet+" dev lo",
	); err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	if o.Storm {
		return runStorm(ctx, o, r)
	}

	m, err := newHollowManager(o.Profile)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.close()) }()

	if o.Base != "" {
		m.shoald = filepath.Join(o.Base, "shoald")
	}
	if err := m.start(ctx); err != nil {
		return err
	}

	tokens, err := m.initSwarm(ctx)
	if err != nil {
		return err
	}
	if err := m.joinNodes(ctx, o, r, tokens.Worker); err != nil {
		return err
	}
	if err := m.startTasks(ctx, o, r); err != nil {
		return err
	}
	if o.isBrief() {
		return m.measureBriefly(ctx, o, r)
	}

	if err := m.measureIdle(ctx, o, r, "after the start"); err != nil {
		return err
	}
	if err := m.measurePropagation(ctx, o, r); err != nil {
		return err
	}
	if err := m.measureRestart(ctx, o, r); err != nil {
		return err
	}

	return m.measureIdle(ctx, o, r, "after a restart")
}

// measureBriefly measures the base at rest, if there is one, and then this build's restart and rest.
func (m *hollowManager) measureBriefly(ctx context.Context, o HollowOptions, r *bench.Report) (err error) {
	var base float64
	if o.Base != "" {
		base, err = m.measureRest(ctx, o, r, "after the start")
		if err != nil {
			return err
		}
	}

	m.shoald, o.Base = "", ""
	if err := m.measureRestart(ctx, o, r); err != nil {
		return err
	}

	own, err := m.measureRest(ctx, o, r, "after a restart")
	if err != nil || base == 0 {
		return err
	}

	r.Add(o.side(), "CPU of the idle manager over the base's", "", own/base)
	return nil
}

// startBusyLoops starts n processes that use all the CPU they get, until ctx is done.
func startBusyLoops(ctx context.Context, n int) error {
	for range n {
		loop := exec.CommandContext(ctx, "sh", "-c", "while kill -0 $PPID; do :; done")
		if err := loop.Start(); err != nil {
			return err
		}

		go func() { _ = loop.Wait() }() // reports the signal
	}
	return nil
}

// runIP runs ip(8) once for each line of arguments.
func runIP(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		if out, err := exec.CommandContext(ctx, "ip", strings.Fields(line)...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", line, err, out)
		}
	}
	return nil
}

// phase is a stretch of a manager's work. Its start has the CPU time that the manager had used until then.
type phase struct {
	began time.Time
	used  time.Duration
}

func (m *hollowManager) beginPhase() (phase, error) {
	used, err := bench.CPUTime(m.cmd.Process.Pid)
	return phase{time.Now(), used}, err
}

// reportPhase adds the time since p began, and the manager's CPU time in it.
func (m *hollowManager) reportPhase(p phase, o HollowOptions, r *bench.Report, name string) error {
	now, err := m.beginPhase()
	if err != nil {
		return err
	}

	r.Add(o.side(), name, "s", now.began.Sub(p.began).Seconds())
	r.Add(o.side(), name+", CPU", "s", (now.used - p.used).Seconds())
	return nil
}

func (m *hollowManager) measureRestart(ctx context.Context, o HollowOptions, r *bench.Report) error {
	fmt.Fprintln(o.Out, "restarting")
	if err := m.stop(); err != nil {
		return err
	}

	busy, endLoops := context.WithCancel(ctx)
	defer endLoops()

	if err := startBusyLoops(busy, o.Busy); err != nil {
		return err
	}

	restart, links := phase{began: time.Now()}, m.progress.links.Load()
	if err := m.start(ctx); err != nil {
		return err
	}
	if err := m.reportPhase(restart, o, r, "restart until services are listed"); err != nil {
		return err
	}
	if err := m.waitReady(ctx, m.nodes, restart.began, m.addr+managerPort); err != nil {
		return err
	}
	if err := m.reportPhase(restart, o, r, "restart until every node is ready"); err != nil {
		return err
	}

	// A node that has lost its session again would be marked down only now.
	if err := wait.Sleep(ctx, maxSilentPeriods*protocol.DefaultHeartbeatPeriod); err != nil {
		return err
	}

	r.Add(o.side(), "links opened after the restart", "", float64(m.progress.links.Load()-links))
	down := map[string]bool{}
	err := m.addDownNodes(ctx, restart.began, down)
	r.Add(o.side(), "nodes marked down by the restart", "", float64(len(down)))
	return err
}

// isBrief reports whether only the restart and the rest matter.
func (o HollowOptions) isBrief() bool { return o.Base != "" || o.Busy > 0 }

func (o HollowOptions) side() string {
	if o.Base != "" {
		return "the base"
	}
	return fmt.Sprintf("%d nodes, %d services, %d tasks", o.Nodes, o.Services, o.Tasks)
}

func (m *hollowManager) initSwarm(ctx context.Context) (swarm.JoinTokens, error) {
	if err := m.call(ctx, "POST", "/swarm/init", swarm.InitRequest{
		ListenAddr:    "0.0.0.0" + managerPort,
		AdvertiseAddr: hollowAddr,
		Availability:  swarm.NodeAvailabilityDrain,
	}, nil); err != nil {
		return swarm.JoinTokens{}, err
	}

	var sw swarm.Swarm
	err := m.call(ctx, "GET", "/swarm", nil, &sw)
	return sw.JoinTokens, err
}

// joinNodes joins the hollow nodes, all from one address, and waits until they are ready. They run until ctx is done.
func (m *hollowManager) joinNodes(ctx context.Context, o HollowOptions, r *bench.Report, token string) error {
	fmt.Fprintf(o.Out, "joining %d nodes\n", o.Nodes)
	joining, err := m.beginPhase()
	if err != nil {
		return err
	}

	m.nodes = make([]*hollowNode, o.Nodes)
	joinCtx, cancel := context.WithTimeout(ctx, 2*readyTimeout)
	defer cancel()

	joins, joinCtx := errgroup.WithContext(joinCtx)
	joins.SetLimit(8)
	for i := range o.Nodes {
		joins.Go(func() error {
			h := newHollowNode(i, &m.progress)
			if err := h.join(joinCtx, token); err != nil {
				return err
			}

			m.nodes[i] = h
			if !o.isBrief() {
				go h.run(ctx)
			}
			return nil
		})
	}

	if err := joins.Wait(); err != nil {
		return err
	}
	if o.isBrief() { // no node has had to hear of every other's joining
		if err := m.connectInGroups(ctx); err != nil {
			return err
		}
	}
	if err := m.waitReady(ctx, m.nodes, joining.began); err != nil {
		return err
	}

	return m.reportPhase(joining, o, r, "joining until every node is ready")
}

// connectInGroups runs the nodes, a group at a time, so that an older manager is not overrun.
func (m *hollowManager) connectInGroups(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	for group := range slices.Chunk(m.nodes, 200) {
		for _, h := range group {
			go h.run(ctx)
		}

		for slices.ContainsFunc(group, func(h *hollowNode) bool { return h.version.Load() == 0 }) {
			if err := wait.Sleep(waiting, 20*time.Millisecond); err != nil {
				return fmt.Errorf("waiting for the nodes' first sessions: %w", err)
			}
		}
	}

	return nil
}

// startTasks creates the services and waits until all tasks run.
func (m *hollowManager) startTasks(ctx context.Context, o HollowOptions, r *bench.Report) error {
	fmt.Fprintf(o.Out, "creating %d services\n", o.Services)
	starting, err := m.beginPhase()
	if err != nil {
		return err
	}

	var p controlPlane
	creations, createCtx := errgroup.WithContext(ctx)
	creations.SetLimit(32)
	for i := range o.Services {
		creations.Go(func() error {
			spec := p.newService(fmt.Sprintf("service-%05d", i), uint64(o.Tasks/o.Services)).Spec
			return m.call(createCtx, "POST", "/services/create", spec, nil)
		})
	}

	if err := creations.Wait(); err != nil {
		return err
	}

	took := time.Since(starting.began)
	r.Add(o.side(), "services created a second, 32 clients", "/s", float64(o.Services)/took.Seconds())

	if err := m.waitRunning(ctx, o.Tasks/o.Services*o.Services); err != nil {
		return err
	}

	r.Add(o.side(), "longest standstill while tasks start", "s", m.progress.standstill().Seconds())
	return m.reportPhase(starting, o, r, "all tasks running since the first creation")
}

// waitRunning waits until the manager lists that many tasks as running. A list costs it time, so none is requested
// before the nodes have started them all.
func (m *hollowManager) waitRunning(ctx context.Context, tasks int) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	for {
		running := int(m.progress.changes.Load())
		if running >= tasks {
			services, err := m.listServices(ctx)
			if err != nil {
				return err
			}

			running = 0
			for _, s := range services {
				running += int(s.ServiceStatus.RunningTasks)
			}
		}
		if running >= tasks {
			return nil
		}

		if err := wait.Sleep(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("%d of %d tasks run: %w", running, tasks, err)
		}
	}
}

func (m *hollowManager) listServices(ctx context.Context) (list []swarm.Service, err error) {
	return list, m.call(ctx, "GET", "/services?status=true", nil, &list)
}

// waitReady waits until each node has had the first frame of a session, and is listed as ready. A session with a
// manager at one of the lost addresses counts only if it began after since.
func (m *hollowManager) waitReady(ctx context.Context, nodes []*hollowNode, since time.Time, lost ...string) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	for {
		ready := 0
		for _, h := range nodes {
			if h.hasSession(since, lost) {
				ready++
			}
		}

		var err error
		if ready == len(nodes) {
			ready, err = m.countReadyWorkers(ctx) // fails during an election
		}
		if ready == len(nodes) {
			return nil
		}

		if ended := wait.Sleep(ctx, 50*time.Millisecond); ended != nil {
			return fmt.Errorf("%d of %d nodes are ready: %w", ready, len(nodes), errors.Join(err, ended))
		}
	}
}

func (m *hollowManager) countReadyWorkers(ctx context.Context) (ready int, err error) {
	var list []swarm.Node
	err = m.call(ctx, "GET", "/nodes", nil, &list)
	for _, n := range list {
		if n.Spec.Role == swarm.NodeRoleWorker && n.Status.State == swarm.NodeStateReady {
			ready++
		}
	}
	return ready, err
}

// measureRest lets the manager settle, and measures its CPU and then its memory. It returns its share of a core.
func (m *hollowManager) measureRest(
	ctx context.Context,
	o HollowOptions,
	r *bench.Report,
	when string,
) (float64, error) {
	fmt.Fprintf(o.Out, "measuring %s\n", when)
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return 0, err
	}

	from, err := m.beginPhase()
	if err != nil {
		return 0, err
	}
	if err := wait.Sleep(ctx, restTime); err != nil {
		return 0, err
	}

	to, err := m.beginPhase()
	if err != nil {
		return 0, err
	}

	share := (to.used - from.used).Seconds() / to.began.Sub(from.began).Seconds()
	r.Add(o.side(), "CPU of the idle manager "+when, "% of a core", 100*share)

	mb, err := bench.PSS(m.cmd.Process.Pid)
	if err != nil {
		return 0, err
	}

	r.Add(o.side(), "memory of the manager (PSS) "+when, "MB", mb)
	mb, err = m.peakMemory()
	if err != nil {
		return 0, err
	}

	r.Add(o.side(), "peak memory of the manager (RSS) "+when, "MB", mb)
	return share, nil
}

// measureIdle measures the idle manager and the latency of list requests.
func (m *hollowManager) measureIdle(ctx context.Context, o HollowOptions, r *bench.Report, when string) error {
	if _, err := m.measureRest(ctx, o, r, when); err != nil {
		return err
	}

	pid := m.cmd.Process.Pid
	if o.Profile != "" {
		if err := m.cmd.Process.Signal(syscall.SIGUSR1); err != nil {
			return err
		}
	}

	for _, q := range []struct{ name, path string }{
		{"service ls", "/services?status=true"},
		{"node ls", "/nodes"},
		{"service ps", "/tasks?filters=" + `{"service":["service-00001"]}`},
	} {
		before, err := bench.CPUTime(pid)
		if err != nil {
			return err
		}

		for range o.Runs {
			began := time.Now()
			var list []json.RawMessage
			if err := m.call(ctx, "GET", q.path, nil, &list); err != nil {
				return err
			}

			r.Add(o.side(), q.name+" "+when, "ms", float64(time.Since(began).Microseconds())/1000)
		}

		after, err := bench.CPUTime(pid)
		if err != nil {
			return err
		}

		// This includes the manager's background work for its nodes.
		r.Add(o.side(), q.name+" "+when+", CPU of the manager, on average", "ms",
			float64((after-before).Milliseconds())/float64(o.Runs))
	}

	mb, err := bench.PSS(pid)
	if err != nil {
		return err
	}

	r.Add(o.side(), "memory of the manager (PSS) "+when+" and these requests", "MB", mb)
	return nil
}
