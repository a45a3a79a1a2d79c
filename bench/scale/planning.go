package scale

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/bench"
	"shoal.dev/shoal/internal/cluster"
)

// Options configures the planning benchmark.
type Options struct {
	// Runs is the number of runs per scenario.
	Runs int
	// Only selects runs by scenario and storage, such as "1 service of ..., in memory". Nil selects all.
	Only *regexp.Regexp
	// Scale divides all sizes, for tests. 0 and 1 mean full size.
	Scale int
	// Out receives progress messages.
	Out io.Writer
}

func (o Options) selects(name string) bool { return o.Only == nil || o.Only.MatchString(name) }

func (o Options) scaled(n int) int { return max(n/max(o.Scale, 1), 1) }

// scenario is an initial swarm and a change whose planning is timed.
type scenario struct {
	name string
	// setUp creates the initial swarm.
	setUp func(context.Context, *controlPlane) error
	// change writes the change. The timing runs from here until all resulting plans are committed.
	change func(context.Context, *controlPlane) error
	// tasks is the number of tasks that the change creates, and state their expected final state.
	tasks int
	state swarm.TaskState
}

// Planning measures the time from a service change to committed placements: writing the change, running the planners,
// and writing their plans. Each scenario runs with log entries that are only encoded ("in memory") and with a Raft
// log synced to disk ("single manager").
func Planning(ctx context.Context, o Options, r *bench.Report) error {
	for _, sc := range scenarios(o) {
		for _, side := range []string{"in memory", "single manager"} {
			if !o.selects(sc.name + ", " + side) {
				continue
			}

			for range o.Runs {
				fmt.Fprintf(o.Out, "%s, %s\n", sc.name, side)
				if err := sc.measure(ctx, side, r); err != nil {
					return fmt.Errorf("%s, %s: %w", sc.name, side, err)
				}
			}
		}
	}

	return nil
}

func (sc scenario) measure(ctx context.Context, side string, r *bench.Report) (err error) {
	p, done, err := newControlPlane(ctx, side == "single manager")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, done()) }()

	if err := sc.setUp(ctx, p); err != nil {
		return err
	}
	if err := p.becomeLeader(ctx); err != nil {
		return err
	}

	existing := p.countTasks(func(t *cluster.Task) bool { return t.Status.State == sc.state })
	runtime.GC()
	cpu := processCPU()
	allocated := totalAllocated()
	began := time.Now()
	if err := sc.change(ctx, p); err != nil {
		return err
	}
	if err := p.converge(ctx); err != nil {
		return err
	}

	took := time.Since(began)
	r.Add(side, sc.name, "ms", float64(took.Microseconds())/1000)
	r.Add(side, sc.name+", CPU", "ms", float64((processCPU()-cpu).Microseconds())/1000)
	r.Add(side, sc.name+", allocated", "MB", float64(totalAllocated()-allocated)/1e6)

	if n := p.countTasks(func(t *cluster.Task) bool { return t.Status.State == sc.state }) - existing; n != sc.tasks {
		return fmt.Errorf("%d tasks are %s, want %d", n, sc.state, sc.tasks)
	}

	return nil
}

func scenarios(o Options) []scenario {
	all := []scenario{
		oneService(o.scaled(1_000), o.scaled(10_000)), oneService(o.scaled(10_000), o.scaled(100_000)),
		manyServices(o.scaled(1_000), o.scaled(1_000), 100),
		manyServices(o.scaled(200), o.scaled(10_000), 10), manyServices(o.scaled(2_000), o.scaled(10_000), 10),
		oneService(o.scaled(10_000), 1),
		unschedulable(o.scaled(1_000), o.scaled(2_000)),
	}
	for _, tasks := range []int{10, 100, 1_000} {
		all = append(all, oneService(o.scaled(1_000), o.scaled(tasks)))
	}

	for _, others := range []int{0, 1_000, 10_000, 100_000} {
		all = append(all, busySwarm(o.scaled(1_000), o.scaled(others+1)-1, 10))
	}

	for _, s := range [][2]int{{1_000, 1_000}, {1_000, 10_000}, {1_000, 100_000}, {100_000, 1_000}} {
		all = append(all, standaloneTasks(o.scaled(s[0]), o.scaled(s[1])))
	}

	return all
}

// oneService creates a service in an empty swarm.
func oneService(nodes, tasks int) scenario {
	return scenario{
		name:  fmt.Sprintf("1 service of %d tasks onto %d nodes", tasks, nodes),
		setUp: func(ctx context.Context, p *controlPlane) error { return p.addNodes(ctx, nodes) },
		change: func(ctx context.Context, p *controlPlane) error {
			return p.createRecords(ctx, p.newService("web", uint64(tasks)))
		},
		tasks: tasks,
		state: swarm.TaskStateAssigned,
	}
}

// manyServices creates several services at once.
func manyServices(nodes, services, replicas int) scenario {
	return scenario{
		name:  fmt.Sprintf("%d services of %d tasks onto %d nodes", services, replicas, nodes),
		setUp: func(ctx context.Context, p *controlPlane) error { return p.addNodes(ctx, nodes) },
		change: func(ctx context.Context, p *controlPlane) error {
			return p.createRecords(ctx, p.newServices("web", services, replicas)...)
		},
		tasks: services * replicas,
		state: swarm.TaskStateAssigned,
	}
}

// busySwarm creates a small service in a swarm that already runs other tasks.
func busySwarm(nodes, others, tasks int) scenario {
	return scenario{
		name: fmt.Sprintf("1 service of %d tasks beside %d others on %d nodes", tasks, others, nodes),
		setUp: func(ctx context.Context, p *controlPlane) error {
			if err := p.addNodes(ctx, nodes); err != nil {
				return err
			}
			if err := p.createRecords(ctx, p.newServices("other", others/100, 100)...); err != nil {
				return err
			}
			if err := p.becomeLeader(ctx); err != nil {
				return err
			}

			return p.markTasksRunning(ctx)
		},
		change: func(ctx context.Context, p *controlPlane) error {
			return p.createRecords(ctx, p.newService("web", uint64(tasks)))
		},
		tasks: tasks,
		state: swarm.TaskStateAssigned,
	}
}

// unschedulable creates a service that reserves more than any node has.
func unschedulable(nodes, tasks int) scenario {
	return scenario{
		name:  fmt.Sprintf("%d tasks that fit on none of %d nodes", tasks, nodes),
		setUp: func(ctx context.Context, p *controlPlane) error { return p.addNodes(ctx, nodes) },
		change: func(ctx context.Context, p *controlPlane) error {
			s := p.newService("huge", uint64(tasks))
			s.Spec.TaskTemplate.Resources.Reservations.NanoCPUs = 1000e9
			return p.createRecords(ctx, s)
		},
		tasks: tasks,
		state: swarm.TaskStatePending,
	}
}

// standaloneTasks creates tasks without a service, like the benchmark of Swarm's scheduler. They are placed one by
// one and get no address.
func standaloneTasks(nodes, tasks int) scenario {
	return scenario{
		name:  fmt.Sprintf("%d tasks of no service onto %d nodes", tasks, nodes),
		setUp: func(ctx context.Context, p *controlPlane) error { return p.addNodes(ctx, nodes) },
		change: func(ctx context.Context, p *controlPlane) error {
			all := make([]cluster.Object, tasks)
			for i := range all {
				t := &cluster.Task{}
				t.ID = p.newID()
				t.DesiredState = swarm.TaskStateRunning
				t.Status = swarm.TaskStatus{State: swarm.TaskStatePending, Timestamp: p.store.Now()}
				all[i] = t
			}

			return p.createRecords(ctx, all...)
		},
		tasks: tasks,
		state: swarm.TaskStateAssigned,
	}
}

func (p *controlPlane) newServices(name string, count, replicas int) []cluster.Object {
	all := make([]cluster.Object, count)
	for i := range all {
		all[i] = p.newService(fmt.Sprintf("%s-%d", name, i), uint64(replicas))
	}
	return all
}

// processCPU returns the CPU time of this process.
func processCPU() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// totalAllocated returns the number of bytes allocated so far.
func totalAllocated() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}
