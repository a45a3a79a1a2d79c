package cluster_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	diff "github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

const (
	chaosManagers = 5
	chaosNodes    = 10
	// chaosClients is the number of concurrent writers.
	chaosClients = 10
	// chaosDiskSize is a manager's disk size in bytes: twice what the load and its Raft log need.
	chaosDiskSize = 256 << 20
)

// fault is a reversible failure.
type fault struct {
	name string
	// inject causes the failure and returns a function that undoes it.
	inject func(context.Context, *chaos) (undo func(context.Context) error, err error)
	hold   time.Duration // duration in the short run
}

// chaos is a swarm under load and fault injection.
type chaos struct {
	*e2e.TestLab
	load *writeLoad
	rand *rand.Rand
}

// TestChaos injects faults into a swarm of five managers and five workers while clients write through every manager.
// No acknowledged write may be lost or applied twice.
//
// By default each fault runs once. At full size, random faults run for SHOAL_DURATION, seeded by SHOAL_SEED and
// filtered by SHOAL_CHAOS_ONLY; see docs/internals/chaos.md.
func TestChaos(t *testing.T) {
	tl := e2e.NewLab(t, chaosNodes)
	for n := 1; n <= chaosManagers; n++ {
		if err := tl.MountSmallDisk(n, chaosDiskSize); err != nil {
			t.Fatal(err)
		}
	}

	tl.CreateSwarm(chaosNodes, chaosManagers)
	tl.CLI(1, "service", "create", "--quiet", "--update-monitor", "1s",
		"--name", "hello", "--replicas", "10", "hello:1")

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	length, random := e2e.ReadChaosSettings(t)
	c := &chaos{TestLab: tl, load: newWriteLoad(tl, chaosManagers), rand: random}
	wait := c.load.start(ctx, t, chaosClients)
	if length > 0 {
		c.runRandomFaults(length)
	} else {
		for _, f := range faults() {
			c.runFault(f, f.hold)
		}
	}

	cancel()
	wait()
	t.Log(c.load.summary())
	c.audit()
	tl.WaitRunning(1, "hello", 10, time.Minute)
}

// runRandomFaults injects random faults for the given duration, or until a violation is found.
func (c *chaos) runRandomFaults(d time.Duration) {
	c.measureBaseline()
	only, err := regexp.Compile(os.Getenv("SHOAL_CHAOS_ONLY"))
	if err != nil {
		c.T.Fatal(err)
	}

	all := slices.DeleteFunc(faults(), func(f fault) bool { return !only.MatchString(f.name) })
	for until := time.Now().Add(d); time.Now().Before(until) && c.load.consistent(); {
		// Draw before waiting, so that a seed gives the same sequence on any machine.
		f := all[c.rand.IntN(len(all))]
		hold := time.Duration(500+c.rand.IntN(6000)) * time.Millisecond
		c.runFault(f, hold)
		fmt.Printf("chaos: %s\n", c.load.summary())
	}
}

// measureBaseline prints the number of leader changes under load without faults. It should be zero.
func (c *chaos) measureBaseline() {
	changes := 0
	last := c.WaitLeader(1, e2e.HealTimeout)
	for until := time.Now().Add(20 * time.Second); time.Now().Before(until); {
		if now := c.WaitLeader(1+changes%chaosManagers, e2e.HealTimeout); now != last {
			changes++
			last = now
		}
	}
	fmt.Printf("chaos: %d changes of leader in 20 s of load without trouble; %s\n", changes, c.load.summary())
}

// runFault injects a fault, undoes it after hold, and waits until writes succeed again.
func (c *chaos) runFault(f fault, hold time.Duration) {
	c.T.Helper()
	ctx := c.T.Context()
	began := time.Now()
	before := c.load.acknowledged()
	undo, err := f.inject(ctx, c)
	if err != nil {
		c.T.Fatalf("%s: %v", f.name, err)
	}

	select {
	case <-time.After(hold):
	case <-ctx.Done():
	}

	during := c.load.acknowledged() - before
	if err := undo(ctx); err != nil {
		c.T.Fatalf("the end of %s: %v", f.name, err)
	}

	healing := time.Now()
	after := c.load.acknowledged()
	c.WaitFor(e2e.HealTimeout, "writes are taken after "+f.name, func(context.Context) error {
		if now := c.load.acknowledged(); now < after+2*chaosClients {
			return fmt.Errorf("%d were", now-after)
		}

		return nil
	})
	line := fmt.Sprintf("%s for %s: %d writes meanwhile; healed %s after its end",
		f.name, hold, during, time.Since(healing).Round(10*time.Millisecond))
	c.T.Log(line)
	if testsize.IsFull() {
		fmt.Printf("chaos: at %s %s\n", began.Format(time.TimeOnly), line)
	}
}

// audit waits until all managers agree, then compares their state with the acknowledged writes.
func (c *chaos) audit() {
	var configs, services []object
	read := func(ctx context.Context, a *apiClient) (cs, ss []object, err error) {
		err = errors.Join(a.do(ctx, http.MethodGet, "/configs", nil, &cs),
			a.do(ctx, http.MethodGet, "/services", nil, &ss))
		order := func(a, b object) int { return cmp.Compare(a.ID, b.ID) }
		slices.SortFunc(cs, order)
		slices.SortFunc(ss, order)
		return cs, ss, err
	}
	// Requests that were in flight when the clients stopped may still be applied.
	c.WaitFor(e2e.HealTimeout, "all managers have the same", func(ctx context.Context) error {
		for i, a := range c.load.apis {
			cs, ss, err := read(ctx, a)
			if err != nil {
				return fmt.Errorf("%s: %w", a.name, err)
			}

			if i == 0 {
				configs, services = cs, ss
			}

			if !diff.Equal(configs, cs) || !diff.Equal(services, ss) {
				return fmt.Errorf("%s has %d configs and %d services, the first %d and %d, or they differ",
					a.name, len(cs), len(ss), len(configs), len(services))
			}
		}

		return nil
	})
	if violations := c.load.audit(configs, services); len(violations) > 0 {
		c.T.Errorf("%d problems, starting with:\n%s",
			len(violations), strings.Join(violations[:min(len(violations), 20)], "\n"))
	}
}

// pickManagers returns the leader and n-1 other random managers.
func (c *chaos) pickManagers(n int) []int {
	order := c.rand.Perm(chaosManagers)
	leader := c.WaitLeader(1+order[0], e2e.HealTimeout)
	picked := []int{leader}
	for _, i := range order {
		if len(picked) < n && i+1 != leader {
			picked = append(picked, i+1)
		}
	}

	return picked
}

// injectOnHosts calls do for each host and returns a function that calls undo for each.
func injectOnHosts(hosts []int, do, undo func(int) error) (func(context.Context) error, error) {
	for _, n := range hosts {
		if err := do(n); err != nil {
			return nil, err
		}
	}

	return func(context.Context) error {
		var errs []error
		for _, n := range hosts {
			errs = append(errs, undo(n))
		}

		return errors.Join(errs...)
	}, nil
}

// onManagers returns an inject function that hits the given number of managers, always including the leader.
func onManagers(
	managers int,
	do, undo func(context.Context, *chaos, int) error,
) func(context.Context, *chaos) (func(context.Context) error, error) {
	return func(ctx context.Context, c *chaos) (func(context.Context) error, error) {
		return injectOnHosts(c.pickManagers(managers), func(n int) error {
			return do(ctx, c, n)
		}, func(n int) error { return undo(ctx, c, n) })
	}
}

func faults() []fault {
	kill := func(ctx context.Context, c *chaos, n int) error { return c.KillDaemon(ctx, n) }
	start := func(ctx context.Context, c *chaos, n int) error { return c.Start(ctx, n) }
	cut := func(ctx context.Context, c *chaos, n int) error { return c.Cut(ctx, n) }
	heal := func(ctx context.Context, c *chaos, n int) error { return c.Heal(ctx, n) }
	freeze := func(_ context.Context, c *chaos, n int) error { return c.Freeze(n) }
	thaw := func(_ context.Context, c *chaos, n int) error { return c.Thaw(n) }
	onWorker := func(do, undo func(context.Context, *chaos, int) error) func(context.Context,
		*chaos) (func(context.Context) error, error) {
		return func(ctx context.Context, c *chaos) (func(context.Context) error, error) {
			n := chaosManagers + 1 + c.rand.IntN(chaosNodes-chaosManagers)
			return injectOnHosts([]int{n}, func(n int) error {
				return do(ctx, c, n)
			}, func(n int) error { return undo(ctx, c, n) })
		}
	}
	return []fault{
		{"the leader's daemon killed", onManagers(1, kill, start), 2 * time.Second},
		{"the leader's daemon frozen", onManagers(1, freeze, thaw), 3 * time.Second},
		{"the leader's link cut", onManagers(1, cut, heal), 3 * time.Second},
		{"the leader's daemon told to end", onManagers(1, func(ctx context.Context, c *chaos, n int) error {
			return c.StopDaemon(ctx, n)
		}, start), time.Second},
		{"the leader's disk full", onManagers(1, func(_ context.Context, c *chaos, n int) error {
			return c.FillDisk(n)
		},
			func(_ context.Context, c *chaos, n int) error { return c.FreeDisk(n) }), 3 * time.Second},
		{"the links of two managers bad", onManagers(2, func(ctx context.Context, c *chaos, n int) error {
			return c.ImpairLink(ctx, n, lab.Impairment{Loss: 10, Rate: "4mbit"})
		}, func(ctx context.Context, c *chaos, n int) error { return c.ClearImpairment(ctx, n) }), 4 * time.Second},
		{"the links of three managers cut", onManagers(3, cut, heal), 2 * time.Second},
		{"two managers frozen", onManagers(2, freeze, thaw), 2 * time.Second},
		{"a worker's link cut", onWorker(cut, heal), time.Second},
		{"a worker's daemon killed", onWorker(kill, start), time.Second},
		{"the leader without power", onManagers(1, func(ctx context.Context, c *chaos, n int) error {
			return c.Kill(ctx, n)
		}, start), 2 * time.Second},
		{"all managers killed", onManagers(chaosManagers, kill, start), 0},
	}
}
