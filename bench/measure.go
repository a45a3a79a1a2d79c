package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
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
	Sides []Side         // daemons to compare; defaults to Shoal alone
	Out   io.Writer      // for progress
}

// Side is one of the daemons being compared.
type Side struct {
	Name   string // as shown in the table, with the version
	Daemon string // absolute path; defaults to shoald
}

// Images in the lab's registry.
const (
	helloImage = "hello:1"
	shellImage = "busybox:latest"
)

// measurement is one part of the benchmark. Each gets a fresh swarm, so that none affects another.
type measurement struct {
	name            string
	nodes, managers int                                        // per side; 0 managers means no swarm
	prepare         func(context.Context, *rig, *Report) error // runs once; may be nil
	run             func(context.Context, *rig, *Report, int) error
}

// measurements returns all measurements in order. Most swarms have three managers, to match the reference figures for
// Docker.
func measurements() []measurement {
	return []measurement{
		{"containers", 1, 0, nil, containers},
		{"memory", 1, 0, nil, memory},
		{"logs", 1, 0, nil, logs},
		{"ps", 1, 0, thousand, ps},
		{"pull", 1, 0, bigImage, pulls},
		{"idle", 3, 3, nil, idle},
		{"start 1", 3, 3, nil, start(1)},
		{"start 10", 3, 3, nil, start(10)},
		{"start 100", 3, 3, nil, start(100)},
		{"update", 3, 3, rolling, update},
		{"stack", 3, 3, nil, stack},
		{"service logs", 3, 3, writing, serviceLogs},
		{"creations", 3, 3, nil, creations},
		{"leader", 3, 3, six, leaderLoss},
		{"failover", 3, 3, nil, failover},
		{"membership", 3, 1, nil, membership},
		{"worker", 4, 3, six, workerLoss},
		{"anywhere", 3, 3, nil, anywhere},
		{"traffic", 2, 1, trafficServices, traffic},
	}
}

// firstSideOnly reports whether m skips the peers. Docker's routing mesh needs IPVS, which some kernels lack.
func (m measurement) alone() bool { return m.name == "traffic" }

// idlePeriod is how long an idle swarm is observed.
const settle = 10 * time.Second

// runTimeout limits one run of one measurement.
const measureWithin = 3 * time.Minute

// Run runs the measurements and adds their figures to r. A failed measurement is recorded in r and does not stop the
// others.
func Run(ctx context.Context, l *lab.Lab, o Options, r *Report) error {
	for _, m := range measurements() {
		if o.Only != nil && !o.Only.MatchString(m.name) {
			continue
		}

		fmt.Fprintf(o.Out, "%s:", m.name)
		if err := m.all(ctx, l, o, r); err != nil {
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

func (m measurement) all(ctx context.Context, l *lab.Lab, o Options, r *Report) (err error) {
	sides := o.Sides
	if len(sides) == 0 {
		sides = []Side{{Name: "Shoal"}}
	}

	if m.alone() {
		sides = sides[:1]
	}

	up, cancel := context.WithTimeout(ctx, measureWithin)
	defer cancel()

	rigs, err := newRigs(up, l, sides, m)
	defer func() {
		for _, g := range rigs {
			g.close()
		}
	}()
	if err != nil {
		return err
	}

	if m.prepare != nil {
		for i, g := range rigs {
			if err := m.prepare(up, g, r); err != nil {
				return fmt.Errorf("%s: %w", sides[i].Name, err)
			}
		}
	}

	for i := range o.Runs {
		fmt.Fprintf(o.Out, " %d", i+1)
		// Alternate the sides, so that background load affects them equally.
		for j, g := range rigs {
			r.side = sides[j].Name
			run, cancel := context.WithTimeout(ctx, measureWithin)
			err := m.run(run, g, r, i)
			cancel()
			if err != nil {
				return fmt.Errorf("%s, run %d: %w", r.side, i+1, err)
			}
		}
	}

	return nil
}

// measureIdle measures the memory and CPU use of each daemon in an idle swarm.
func idle(ctx context.Context, g *rig, r *Report, _ int) error {
	wait := time.NewTimer(settle)
	defer wait.Stop()

	before, err := g.daemonCPU()
	if err != nil {
		return err
	}

	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-wait.C:
	}

	after, err := g.daemonCPU()
	if err != nil {
		return err
	}

	r.add("idle CPU of a manager", "% of a core", 100*(after-before).Seconds()/settle.Seconds()/float64(len(g.clients)))
	for n := range g.clients {
		mb, err := g.daemonPSS(n + 1)
		if err != nil {
			return err
		}

		r.add("idle memory of a manager, engine included (PSS)", "MB", mb)
	}

	return nil
}

// measureStart measures the time from creating a service until all its tasks run, and from removing it until all its
// containers are gone. The image is already pulled.
func start(tasks int) func(context.Context, *rig, *Report, int) error {
	return func(ctx context.Context, g *rig, r *Report, run int) error {
		daemons, err := g.daemonCPU()
		if err != nil {
			return err
		}

		machine, err := machineCPU()
		if err != nil {
			return err
		}

		begin := time.Now()
		id, err := g.create(ctx, 1, fmt.Sprintf("start-%d", run), uint64(tasks))
		if err != nil {
			return err
		}
		if err := g.running(ctx, 1, id, tasks, nil); err != nil {
			return err
		}

		took := time.Since(begin)
		daemonsAfter, err := g.daemonCPU()
		if err != nil {
			return err
		}

		machineAfter, err := machineCPU()
		if err != nil {
			return err
		}

		r.add(fmt.Sprintf("service create until %d run", tasks), "s", took.Seconds())
		if tasks > 1 { // the kernel counts in hundredths of a second
			r.add(fmt.Sprintf("CPU of all daemons a task started, of %d", tasks), "ms", ms(daemonsAfter-daemons)/float64(tasks))
			r.add(fmt.Sprintf("CPU of the machine a task started, of %d", tasks), "ms", ms(machineAfter-machine)/float64(tasks))
		}

		begin = time.Now()
		if err := g.remove(ctx, id); err != nil {
			return err
		}

		r.add(fmt.Sprintf("service rm until %d are gone", tasks), "s", time.Since(begin).Seconds())
		return nil
	}
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

const (
	// concurrentWriters is the number of clients that create services at once.
	writers = 64
	// The load stops after maxCreations or creationTimeout, whichever comes first.
	maxCreations = 4000
	createWithin = 8 * time.Second
)

// measureCreations measures how many zero-replica services three managers can create per second.
func creations(ctx context.Context, g *rig, r *Report, run int) error {
	load, cancel := context.WithTimeout(ctx, createWithin)
	defer cancel()

	var next, done atomic.Int64
	var wg sync.WaitGroup
	ids := make(chan string, maxCreations)
	errs := make(chan error, writers)

	begin := time.Now()
	for i := range writers {
		c, err := g.newClient(i%len(g.clients) + 1)
		if err != nil {
			return err
		}
		defer c.Close()

		wg.Go(func() {
			for load.Err() == nil {
				n := next.Add(1)
				if n > maxCreations {
					return
				}

				id, err := create(load, c, fmt.Sprintf("c%d-%d", run, n), 0)
				if err != nil {
					if load.Err() == nil {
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
	r.add(fmt.Sprintf("service creations, %d clients, three managers", writers), "/s", float64(done.Load())/took.Seconds())

	select {
	case err := <-errs:
		return err
	default:
	}

	return g.removeAll(ctx, ids)
}

// removeServices removes services concurrently, so that the next run starts with none.
func (r *rig) removeAll(ctx context.Context, ids <-chan string) error {
	var wg sync.WaitGroup
	var failed atomic.Pointer[error]
	for i := range writers {
		c := r.clients[i%len(r.clients)]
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
const sixName = "six"

func six(ctx context.Context, g *rig, _ *Report) error {
	if _, err := g.create(ctx, 1, sixName, 6); err != nil {
		return err
	}
	return g.running(ctx, 1, sixName, 6, nil)
}

// measureLeaderLoss measures the time from the leader's power loss until another manager accepts a write, until the
// node is marked down, and until its tasks run elsewhere.
func leaderLoss(ctx context.Context, g *rig, r *Report, run int) error {
	lost, err := g.leader(ctx)
	if err != nil {
		return err
	}

	at := lost%3 + 1
	id, err := g.nodeIs(ctx, at, lost, swarm.NodeStateReady)
	if err != nil {
		return err
	}

	begin := time.Now()
	if err := g.lab.Kill(ctx, g.base+lost); err != nil {
		return err
	}
	if err := g.accepted(ctx, at, fmt.Sprintf("after-%d", run)); err != nil {
		return err
	}

	r.add("leader killed until the next change is accepted", "s", time.Since(begin).Seconds())
	return g.afterLoss(ctx, r, "leader", at, lost, id, begin)
}

// measureWorkerLoss measures the time from a worker's power loss until it is marked down, and until its tasks run
// elsewhere.
func workerLoss(ctx context.Context, g *rig, r *Report, _ int) error {
	const lost = 4
	id, err := g.nodeIs(ctx, 1, lost, swarm.NodeStateReady)
	if err != nil {
		return err
	}

	begin := time.Now()
	if err := g.lab.Kill(ctx, g.base+lost); err != nil {
		return err
	}

	return g.afterLoss(ctx, r, "worker", 1, lost, id, begin)
}

// measureRecovery records the figures after a node loss. It then restarts the node and redistributes the tasks for
// the next run.
func (r *rig) afterLoss(ctx context.Context, rep *Report, who string, at, lost int, id string, begin time.Time) error {
	if _, err := r.nodeIs(ctx, at, lost, swarm.NodeStateDown); err != nil {
		return err
	}

	rep.add(who+" killed until its node is down", "s", time.Since(begin).Seconds())
	if err := r.running(ctx, at, sixName, 6, map[string]bool{id: true}); err != nil {
		return err
	}

	rep.add(who+" killed until its tasks run elsewhere", "s", time.Since(begin).Seconds())
	if err := r.lab.Start(ctx, r.base+lost); err != nil {
		return err
	}
	if _, err := r.nodeIs(ctx, at, lost, swarm.NodeStateReady); err != nil {
		return err
	}

	for _, replicas := range []uint64{0, 6} {
		if err := r.scale(ctx, at, replicas); err != nil {
			return err
		}
	}

	return nil
}

// scaleSurvivor scales survivorService and waits for its tasks.
func (r *rig) scale(ctx context.Context, at int, replicas uint64) error {
	c := r.clients[at-1]
	err := poll(ctx, 50*time.Millisecond, func() error {
		s, err := c.ServiceInspect(ctx, sixName, client.ServiceInspectOptions{})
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

	return r.running(ctx, at, sixName, int(replicas), nil)
}
