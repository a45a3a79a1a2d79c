package reconcile_test

import (
	"log/slog"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/reap"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func allocatedBytes() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// TestNoServiceHoldsUpTheOthers writes absurd services straight into the store, as an older manager or a restored
// backup can.
func TestNoServiceHoldsUpTheOthers(t *testing.T) {
	const memoryLimit = 256 << 20
	huge := uint64(math.MaxInt64)
	job := func(concurrent, total uint64) func(*cluster.Service) {
		return func(v *cluster.Service) {
			v.Spec.Mode = swarm.ServiceMode{
				ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: &concurrent, TotalCompletions: &total},
			}
			v.JobStatus = &swarm.JobStatus{LastExecution: time.Now()}
		}
	}

	for name, tc := range map[string]struct {
		replicas uint64
		change   func(*cluster.Service)
		tasks    int
	}{
		"replicas":    {1e9, func(*cluster.Service) {}, 0},
		"job":         {1, job(huge, huge), 0},
		"completions": {1, job(2, huge), 2},
		"concurrency": {1, job(huge, 3), 3},
		"spec size": {10_000, func(v *cluster.Service) {
			v.Spec.Labels = map[string]string{"a": strings.Repeat("x", 1<<20)}
		}, 0},
		"dynamic ports": {0, func(v *cluster.Service) {
			v.Spec.EndpointSpec = &swarm.EndpointSpec{
				Ports: slices.Repeat([]swarm.PortConfig{{TargetPort: 80}}, 20_000),
			}
		}, 0},
		"preferences": {1, func(v *cluster.Service) {
			zone := []swarm.PlacementPreference{{Spread: &swarm.SpreadOver{SpreadDescriptor: "node.labels.z"}}}
			v.Spec.TaskTemplate.Placement = &swarm.Placement{Preferences: slices.Repeat(zone, 10_000)}
		}, 1},
		"other numbers": {2, func(v *cluster.Service) {
			gpus := []swarm.GenericResource{{
				DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "gpu", Value: math.MaxInt64},
			}}
			v.Spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: huge, Delay: math.MaxInt64, Monitor: math.MaxInt64}
			v.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{MaxAttempts: &huge}
			v.Spec.TaskTemplate.Placement = &swarm.Placement{MaxReplicas: huge}
			v.Spec.TaskTemplate.Resources = &swarm.ResourceRequirements{
				Reservations: &swarm.Resources{GenericResources: gpus},
			}
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New(t)
			s.Node("n")
			s.Service("absurd", tc.replicas, tc.change)
			s.Service("web", 1)

			before := allocatedBytes()
			checkMemory := func() {
				if n := allocatedBytes() - before; n > memoryLimit {
					t.Fatalf("planning allocated %d MiB", n>>20)
				}
			}
			r := reconcile.NewRunner(reconcile.Config{
				Store:    s.Store,
				Observed: s,
				Planners: []reconcile.Planner{service.Planner{}, address.Planner{},
					placement.Planner{}, reap.Planner{}},
				NewID: func() string { checkMemory(); return s.NewID() }, // ends a runaway plan
				Log:   slog.New(slog.DiscardHandler),
			})
			defer r.Close()

			for range 3 {
				step(t, r, s.Now)
				checkMemory()
			}

			if web := s.Tasks("web"); len(web) != 1 || web[0].NodeID != "n" {
				t.Errorf("the other service has the tasks %v", web)
			}
			if got := len(s.Tasks("absurd")); got != tc.tasks {
				t.Errorf("%d tasks, want %d", got, tc.tasks)
			}
		})
	}
}

func TestServiceOverTheLimitKeepsItsTasks(t *testing.T) {
	s := plantest.New(t)
	s.Service("web", 2)
	s.Settle(service.Planner{})
	plantest.Change(s, "web", func(v *cluster.Service) { *v.Spec.Mode.Replicated.Replicas = 1e6 })

	plan := service.Planner{}.Plan(s.Store.Snapshot(), "web", s.Env())
	if len(plan.Groups) != 0 || plan.ReplanAt.IsZero() {
		t.Fatalf("%d groups, replanned at %v", len(plan.Groups), plan.ReplanAt)
	}

	// With a higher limit it grows, by a part in each round.
	sw := &cluster.Swarm{}
	sw.Spec.Labels = map[string]string{"shoal.max-replicas": "1000000"}
	s.Put(sw)
	plan = service.Planner{}.Plan(s.Store.Snapshot(), "web", s.Env())
	if len(plan.Groups) != 50_000 {
		t.Errorf("%d groups in one plan", len(plan.Groups))
	}
}

func TestStalledPlannerIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := plantest.New(t)
		putClaim(s, "a")
		f := &fakePlanner{}
		r := newTestRunner(s, f)
		defer r.Close()

		var got []string
		f.plan = func(*store.Snapshot, reconcile.Key, int) reconcile.Plan {
			got = append(got, r.DescribeStall())
			<-time.After(time.Minute) // on the fake clock
			got = append(got, r.DescribeStall())
			return reconcile.Plan{}
		}
		step(t, r, s.Now)
		got = append(got, r.DescribeStall())

		want := []string{"", `planning has stalled for 1m0s: planner "fake" has not finished with "a"`, ""}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
