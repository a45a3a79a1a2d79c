package autoscale_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/autoscale"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// harness is a swarm with one service, "web", whose tasks reserve 0.1 CPU and have a target of 50%.
type harness struct{ *plantest.Swarm }

func newHarness(t testing.TB, replicas uint64, labels map[string]string) harness {
	s := harness{plantest.New(t)}
	s.Node("n1")
	s.Service("web", replicas, func(v *cluster.Service) {
		v.Spec.Labels = map[string]string{
			cluster.LabelScaleMin: "1",
			cluster.LabelScaleMax: "10",
			cluster.LabelScaleCPU: "50",
		}
		if labels["connections"] != "" {
			v.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{
				Protocol:      "tcp",
				TargetPort:    80,
				PublishedPort: 80,
			}}}
		}

		for k, l := range labels {
			v.Spec.Labels["shoal.autoscale."+k] = l
		}

		v.Spec.TaskTemplate.Resources = &swarm.ResourceRequirements{Reservations: &swarm.Resources{
			NanoCPUs:    1e8,
			MemoryBytes: 100 << 20,
		}}
	})
	s.plan()
	return s
}

// plan runs the planners and moves all tasks to their desired state.
func (s harness) plan() {
	s.Helper()
	s.Settle(autoscale.Planner{}, service.Planner{})
	for _, t := range s.Tasks("web") {
		switch {
		case t.WantsToRun() && t.Status.State != swarm.TaskStateRunning:
			plantest.Change(s.Swarm, t.ID, func(t *cluster.Task) {
				t.NodeID, t.Status.State = "n1", swarm.TaskStateRunning
			})
		case !t.WantsToRun() && !t.Ended():
			plantest.Change(s.Swarm, t.ID, func(t *cluster.Task) { t.Status.State = swarm.TaskStateShutdown })
		}
	}
}

// measure sets the total CPU usage, in percent of one task's reservation. The last unknown tasks stay unmeasured.
func (s harness) measure(total float64, unknown int) {
	s.Helper()
	clear(s.TaskUsage)
	var run []string
	for _, t := range s.Tasks("web") {
		if t.WantsToRun() {
			run = append(run, t.ID)
		}
	}

	for _, id := range run[:max(0, len(run)-unknown)] {
		s.TaskUsage[id] = cluster.Usage{
			At:          s.Now,
			NanoCPUs:    int64(total / float64(len(run)) * 1e6),
			MemoryBytes: 10 << 20,
		}
	}
}

// runLoad applies a constant load for d and returns the resulting replica count.
func (s harness) runLoad(d time.Duration, total float64, unknown int) uint64 {
	s.Helper()
	for ; d > 0; d -= autoscale.SyncPeriod {
		s.Now = s.Now.Add(autoscale.SyncPeriod)
		s.measure(total, unknown)
		s.plan()
	}
	return s.replicas()
}

func (s harness) replicas() uint64 {
	s.Helper()
	return plantest.Get[*cluster.Service](s.Swarm, "web").Replicas()
}

func TestPlan(t *testing.T) {
	type l = map[string]string
	for _, c := range []struct {
		name     string
		replicas uint64
		labels   l
		do       func(s harness)
		want     uint64
		last     string // reason of the last decision
	}{
		{"on target", 2, nil, func(s harness) { s.runLoad(time.Hour, 100, 0) }, 2, ""},
		{"a canary is no replica", 2, nil, func(s harness) {
			plantest.Change(s.Swarm, "web", func(v *cluster.Service) {
				v.PreviousSpec, v.Canary = new(v.Spec), &cluster.Canary{}
			})
			s.plan()
			s.runLoad(time.Minute, 150, 0)
		}, 2, ""},
		{"within the tolerance", 2, nil, func(s harness) { s.runLoad(time.Hour, 109, 0) }, 2, ""},
		{"more", 2, nil, func(s harness) { s.runLoad(15*time.Second, 200, 0) }, 4, "cpu 100% of 50%: 4 wanted"},
		{"no more than the bound", 2, nil, func(s harness) {
			s.runLoad(time.Minute, 5000, 0)
		}, 10, "cpu 833% of 50%: 10 wanted"},
		{"more a step at a time", 1, l{"up-step": "2"}, func(s harness) {
			s.runLoad(30*time.Second, 500, 0)
		}, 5, "cpu 167% of 50%: 10 wanted; 2 at a time"},
		{"more after its window", 2, l{"up-window": "1m"}, func(s harness) {
			s.runLoad(45*time.Second, 200, 0)
		}, 2, ""},
		{"fewer after the window", 4, nil, func(s harness) {
			s.runLoad(6*time.Minute, 50, 0)
		}, 1, "cpu 12% of 50%: 1 wanted"},
		{"not fewer before", 4, nil, func(s harness) { s.runLoad(4*time.Minute, 50, 0) }, 4, ""},
		{"fewer a step at a time", 8, l{"down-step": "3", "down-window": "0s"}, func(s harness) {
			s.runLoad(30*time.Second, 50, 0)
		},
			2, "cpu 10% of 50%: 1 wanted; 3 at a time"},
		{"no fewer than the bound", 4, l{"min": "3", "down-window": "0s"}, func(s harness) {
			s.runLoad(time.Hour, 0, 0)
		}, 3, "cpu 0% of 50%: 3 wanted"},
		{"a peak within the window keeps them", 2, nil, func(s harness) {
			s.runLoad(15*time.Second, 300, 0)
			s.runLoad(3*time.Minute, 50, 0)
		}, 6, "cpu 150% of 50%: 6 wanted"},
		{"nothing is known", 3, l{"down-window": "0s"}, func(s harness) { s.runLoad(time.Hour, 1000, 3) }, 3, ""},
		{"what is not known counts as idle for more", 4, nil, func(s harness) {
			s.runLoad(15*time.Second, 400, 2)
		}, 4, ""},
		{"and as on target for fewer", 4, l{"down-window": "0s"}, func(s harness) { s.runLoad(15*time.Second, 40, 2) },
			3, "cpu 10% of 50%, 2 of 4 tasks not measured: 3 wanted"},
		{"the one that wants most counts", 2, l{"memory": "5"}, func(s harness) {
			s.runLoad(15*time.Second, 10, 0)
		}, 4, "memory 10% of 5%: 4 wanted"},
		{"connections", 2, l{"connections": "20"}, func(s harness) {
			s.Now = s.Now.Add(autoscale.SyncPeriod)
			s.measure(100, 0)
			for id, u := range s.TaskUsage {
				u.Connections = 45
				s.TaskUsage[id] = u
			}

			s.plan()
		}, 5, "connections 45.0/s of 20/s: 5 wanted"},
		{"scaled to nothing", 4, nil, func(s harness) {
			plantest.Change(s.Swarm, "web", func(v *cluster.Service) {
				*v.Spec.Mode.Replicated.Replicas, v.Scale = 0, nil
			})
			s.runLoad(time.Hour, 1000, 0)
		}, 0, ""},
		{"other bounds", 4, nil, func(s harness) {
			plantest.Change(s.Swarm, "web", func(v *cluster.Service) { v.Spec.Labels[cluster.LabelScaleMin] = "6" })
			s.plan()
		}, 6, "the bounds are 6 to 10"},
		{"a new leader waits", 2, nil, func(s harness) {
			s.Now = s.Now.Add(time.Hour)
			s.LeaderStart = s.Now.Add(-time.Second)
			s.measure(1000, 0)
			s.plan()
		}, 2, ""},
		{"what is old says nothing", 2, nil, func(s harness) {
			s.measure(1000, 0)
			s.Now = s.Now.Add(time.Minute)
			s.plan()
		}, 2, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newHarness(t, c.replicas, c.labels)
			c.do(s)
			svc := plantest.Get[*cluster.Service](s.Swarm, "web")
			if n := svc.Replicas(); n != c.want {
				t.Errorf("%d replicas, want %d: %+v", n, c.want, svc.Scale)
			}

			last := ""
			if svc.Scale != nil && len(svc.Scale.Decisions) > 0 {
				last = svc.Scale.Decisions[len(svc.Scale.Decisions)-1].Reason
			}

			if d := cmp.Diff(c.last, last); d != "" {
				t.Error(d)
			}

			if n := *svc.Spec.Mode.Replicated.Replicas; n != c.replicas && n != 0 {
				t.Errorf("replicas in the spec = %d, was %d", n, c.replicas)
			}
		})
	}
}

// Under constant load, the replica count converges without oscillating and stays within its bounds.
func TestAConstantLoadSettles(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		low := rapid.IntRange(1, 5).Draw(rt, "min")
		high := low + rapid.IntRange(0, 8).Draw(rt, "more")
		s := newHarness(t, uint64(rapid.IntRange(1, 12).Draw(rt, "replicas")), map[string]string{
			"min": fmt.Sprint(low), "max": fmt.Sprint(high), "down-window": rapid.SampledFrom([]string{"0s",
				"1m"}).Draw(rt, "down"),
			"up-window": rapid.SampledFrom([]string{"0s", "30s"}).Draw(rt, "up"),
		})
		load := float64(rapid.IntRange(0, 800).Draw(rt, "load"))
		var was []uint64
		for range 30 {
			n := s.runLoad(autoscale.SyncPeriod, load, 0)
			if n < uint64(low) || n > uint64(high) {
				rt.Fatalf("%d replicas, from %d to %d", n, low, high)
			}

			was = append(was, n)
		}

		for _, n := range was[20:] {
			if n != was[29] {
				rt.Fatalf("it does not settle: %v", was)
			}
		}

		for i := 1; i+1 < len(was); i++ {
			if (was[i] > was[i-1]) && (was[i+1] < was[i]) || (was[i] < was[i-1]) && (was[i+1] > was[i]) {
				rt.Fatalf("the replica count oscillates: %v", was)
			}
		}
	})
}

// Under varying load, scaling down respects the window and the record stays small.
func TestTheWindowIsKept(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		s := newHarness(t, 3, map[string]string{"down-window": "2m"})
		type point struct {
			at time.Time
			n  uint64
		}
		var wanted []point
		before := s.replicas()
		for range rapid.IntRange(1, 40).Draw(rt, "steps") {
			n := s.runLoad(autoscale.SyncPeriod, float64(rapid.IntRange(0, 700).Draw(rt, "load")), 0)
			st := plantest.Get[*cluster.Service](s.Swarm, "web").Scale
			wanted = append(wanted, point{s.Now, st.Wanted[len(st.Wanted)-1].Replicas})
			for _, p := range wanted {
				if n < before && p.at.After(s.Now.Add(-2*time.Minute)) && p.n > n {
					rt.Fatalf("from %d to %d although %d were wanted %s before", before, n, p.n, s.Now.Sub(p.at))
				}
			}

			if len(st.Wanted) > 12 || len(st.Decisions) > 10 {
				rt.Fatalf("%d recommendations and %d decisions are kept", len(st.Wanted), len(st.Decisions))
			}

			before = n
		}
	})
}
