package hooks_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestConditions(t *testing.T) {
	type state struct {
		slot           int
		state, desired swarm.TaskState
	}
	two := uint64(2)
	replicated := swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: &two}}
	job := swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{TotalCompletions: &two}}
	none := uint64(0)
	for _, c := range []struct {
		name      string
		condition string
		mode      swarm.ServiceMode
		tasks     []state
		met       bool
	}{
		{"nothing there yet", cluster.ServiceStarted, replicated, nil, false},
		{"one of two", cluster.ServiceStarted, replicated,
			[]state{{1, "running", "running"}, {2, "preparing", "running"}}, false},
		{"started, not healthy yet", cluster.ServiceStarted, replicated,
			[]state{{1, "running", "running"}, {2, "starting", "running"}}, true},
		{"not healthy yet", "service_healthy", replicated,
			[]state{{1, "running", "running"}, {2, "starting", "running"}}, false},
		{"healthy", "service_healthy", replicated, []state{{1, "running", "running"}, {2, "running", "running"}}, true},
		{"one slot twice", "service_healthy", replicated,
			[]state{{1, "running", "running"}, {1, "running", "running"}}, false},
		{"one that is to stop", "service_healthy", replicated,
			[]state{{1, "running", "running"}, {2, "running", "shutdown"}}, false},
		{"scaled to nothing", "service_healthy", swarm.ServiceMode{
			Replicated: &swarm.ReplicatedService{Replicas: &none},
		}, nil, true},
		{"running is not completed", cluster.ServiceCompleted, replicated,
			[]state{{1, "complete", "shutdown"}, {2, "running", "running"}}, false},
		{"failed is not completed", cluster.ServiceCompleted, replicated,
			[]state{{1, "complete", "shutdown"}, {2, "failed", "shutdown"}}, false},
		{"completed", cluster.ServiceCompleted, replicated,
			[]state{{1, "complete", "shutdown"}, {2, "complete", "shutdown"}}, true},
		{"half a job", cluster.ServiceCompleted, job, []state{{1, "complete", "complete"}}, false},
		{"a job", cluster.ServiceCompleted, job,
			[]state{{1, "complete", "complete"}, {2, "complete", "complete"}}, true},
		{"a job that has begun", cluster.ServiceStarted, job, []state{{1, "running", "complete"}}, true},
		{"a global service without a node", cluster.ServiceStarted,
			swarm.ServiceMode{Global: &swarm.GlobalService{}}, nil, false},
		{"a global service", "service_healthy", swarm.ServiceMode{Global: &swarm.GlobalService{}},
			[]state{{1, "running", "running"}}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := plantest.New(t)
			s.Service("web", 1, func(v *cluster.Service) {
				v.Spec.Name = "shop_web"
				v.Spec.Labels = map[string]string{cluster.LabelStack: "shop", "shoal.depends-on": "db:" + c.condition}
			})
			if s.Settle(hooks.Planner{}); len(plantest.Get[*cluster.Service](s, "web").Met) > 0 {
				t.Fatal("a dependency on a missing service was met")
			}

			s.Service("db", 1, func(v *cluster.Service) {
				v.Spec.Name, v.Spec.Mode = "shop_db", c.mode
				if c.mode.ReplicatedJob != nil {
					v.JobStatus = &swarm.JobStatus{JobIteration: swarm.Version{Index: 1}}
				}
			})
			last := &cluster.Task{}
			put := func(k state, run uint64) {
				x := &cluster.Task{ServiceName: "shop_db"}
				x.ID = s.NewID()
				x.ServiceID = "db"
				x.Spec = plantest.Get[*cluster.Service](s, "db").Spec.TaskTemplate
				x.Slot = k.slot
				x.Status.State = k.state
				x.DesiredState = k.desired
				if c.mode.ReplicatedJob != nil {
					x.JobIteration = &swarm.Version{Index: run}
				}

				s.Put(x)
				last = x
			}
			for _, k := range []int{1, 2} { // earlier runs of a job are ignored
				if c.mode.ReplicatedJob != nil {
					put(state{k, "complete", "remove"}, 0)
				}
			}

			for _, k := range c.tasks {
				put(k, 1)
			}

			if len(c.tasks) > 0 { // a task event triggers the plan
				keys := (hooks.Planner{}).Keys(s.Store.Snapshot(), store.Event{
					Kind: cluster.KindTask,
					ID:   last.ID,
					New:  last,
				})
				if !slices.Equal(keys, []reconcile.Key{"web"}) {
					t.Errorf("keys %v", keys)
				}
			}

			s.Settle(hooks.Planner{})
			if met := len(plantest.Get[*cluster.Service](s, "web").UnmetDependencies()) == 0; met != c.met {
				t.Fatalf("met is %t", met)
			}

			if !c.met {
				return
			}

			// A met dependency stays met.
			for _, k := range s.Tasks("db") {
				plantest.Change(s, k.ID, func(x *cluster.Task) { x.Status.State = "failed" })
			}

			if s.Settle(hooks.Planner{}); len(plantest.Get[*cluster.Service](s, "web").UnmetDependencies()) > 0 {
				t.Error("it waits again")
			}

			// A new dependency is evaluated separately.
			plantest.Change(s, "web", func(v *cluster.Service) { v.Spec.Labels["shoal.depends-on"] += ",cache" })
			u := plantest.Get[*cluster.Service](s, "web").UnmetDependencies()
			if len(u) != 1 || u[0].String() != "cache (started)" {
				t.Errorf("waits for %v", u)
			}
		})
	}
}

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"db": "db (started)", "db:service_healthy, m:service_completed_successfully": "db (healthy) m (completed successfully)",
		":service_started":      "a service has no name",
		"db:ready":              `the condition "ready" of service db is not one of`,
		"db,db:service_healthy": "service db is named twice",
	} {
		deps, err := cluster.ParseDependencies(map[string]string{"shoal.depends-on": text})
		var got []string
		for _, d := range deps {
			got = append(got, d.String())
		}
		if err != nil {
			got = append(got, err.Error())
		}

		if !strings.Contains(strings.Join(got, " "), want) {
			t.Errorf("%s: %v", text, got)
		}
	}
}
