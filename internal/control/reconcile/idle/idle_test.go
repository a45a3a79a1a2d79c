package idle_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

const (
	megabyte   = 1 << 20
	taskMemory = 200 * megabyte
)

// harness is one node of 1000 MB with the edge. Each stack has the services web and db, and sleeps after a minute.
type harness struct {
	*plantest.Swarm
	stacks []string

	// The node's report is made of these, by stack.
	lastUse   map[string]time.Time
	isAwaited map[string]bool
	// edit, if set, changes the report.
	edit func(*sleep.Report)

	events []string // starts and stops of tasks
}

func newHarness(t testing.TB, stacks ...string) *harness {
	h := &harness{Swarm: plantest.New(t), lastUse: map[string]time.Time{}, isAwaited: map[string]bool{}}
	h.Node("n1", func(n *cluster.Node) { n.Level, n.Spec.Role = cluster.Level, swarm.NodeRoleManager })
	h.Put(&cluster.Edge{ID: cluster.SingletonID, Enabled: true})

	for _, stack := range stacks {
		h.addStack(stack)
	}
	return h
}

func (h *harness) addStack(stack string) {
	for _, name := range []string{"db", "web"} {
		h.Service(stack+"_"+name, 1, func(s *cluster.Service) {
			s.Spec.Labels = map[string]string{cluster.LabelStack: stack, cluster.LabelSleepAfter: "1m"}
			if name == "web" {
				s.Spec.Labels["shoal.http"], s.Spec.Labels["shoal.depends-on"] = stack+".test", "db"
			}
		})
	}

	h.stacks, h.lastUse[stack] = append(h.stacks, stack), h.Now
	h.run(0)
}

// Use implements [idle.Observer]. The edge has always applied the latest state.
func (h *harness) Use(string) (*sleep.Report, time.Time) {
	r := &sleep.Report{Traffic: map[string]sleep.Traffic{}, Work: map[string]sleep.Work{}}
	r.TotalMemory, r.FreeMemory = 1000*megabyte, 1000*megabyte

	for s := range store.List[*cluster.Service](h.Store.Snapshot()) {
		stack := s.Spec.Labels[cluster.LabelStack]
		idleFor := h.Now.Sub(h.lastUse[stack])
		r.Traffic[s.ID] = sleep.Traffic{
			IdleFor:   idleFor,
			IsOpen:    h.isAwaited[stack],
			Nap:       s.SleepRoute().Nap,
			IsAwaited: h.isAwaited[stack],
		}
		if h.isRunning(s.ID) {
			r.Work[s.ID] = sleep.Work{IdleFor: idleFor, Memory: taskMemory}
			r.FreeMemory -= taskMemory
		}
	}

	if h.edit != nil {
		h.edit(r)
	}
	return r, h.Now
}

func (h *harness) isRunning(name string) bool {
	return slices.ContainsFunc(h.Tasks(name), func(t *cluster.Task) bool {
		return t.Status.State == swarm.TaskStateRunning
	})
}

// observingPlanner gives the planner the harness's reports.
type observingPlanner struct {
	idle.Planner
	harness *harness
}

func (p observingPlanner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	env.Observed = p.harness
	return p.Planner.Plan(snap, key, env)
}

// run lets time pass, and then plans and moves tasks until nothing changes.
func (h *harness) run(d time.Duration) {
	h.Helper()
	h.Now = h.Now.Add(d)
	for round, before := 0, uint64(0); before != h.Store.Snapshot().Index(); round++ {
		if round == 200 {
			h.Fatalf("the planners do not come to rest: %q", h.events)
		}

		before = h.Store.Snapshot().Index()
		h.Plan(observingPlanner{harness: h})
		h.Settle(service.Planner{})
		h.moveOneTask()
	}
}

// moveOneTask brings one task into its desired state. It prefers db when stopping and web when starting, which is the
// wrong order, and so only the planner can cause the right one.
func (h *harness) moveOneTask() {
	for _, stack := range h.stacks {
		for _, step := range []struct {
			name string
			to   swarm.TaskState
		}{
			{"db", swarm.TaskStateShutdown}, {"web", swarm.TaskStateShutdown},
			{"web", swarm.TaskStateReady}, {"db", swarm.TaskStateReady},
			{"web", swarm.TaskStateRunning}, {"db", swarm.TaskStateRunning},
		} {
			for _, t := range h.Tasks(stack + "_" + step.name) {
				isRemoved := t.DesiredState == swarm.TaskStateRemove && step.to == swarm.TaskStateShutdown
				if (t.DesiredState == step.to || isRemoved) && cluster.StateBefore(t.Status.State, step.to) {
					h.moveTask(t, step.to)
					return
				}
			}
		}
	}
}

func (h *harness) moveTask(t *cluster.Task, to swarm.TaskState) {
	if to != swarm.TaskStateReady {
		h.events = append(h.events, t.ServiceID+" "+string(to))
	}

	plantest.Change(h.Swarm, t.ID, func(t *cluster.Task) {
		t.NodeID, t.Status.State = "n1", to
		t.NetworksAttachments = []swarm.NetworkAttachment{{}} // the routing mesh
		if to == swarm.TaskStateRunning {
			t.RunningAt = h.Now
		}
	})
}

func (h *harness) describe(stack string) shoalapi.StackSleep {
	return idle.Describe(h.Store.Snapshot(), stack, h, h.Now)
}

func (h *harness) wantState(stack string, want shoalapi.SleepState, reason string) {
	h.Helper()
	if got := h.describe(stack); got.State != want || !strings.Contains(got.Reason, reason) {
		h.Errorf("stack %s is %s; want %s, with the reason %q", stack, got, want, reason)
	}
}

// request lets a request wait for the stack, and ends it if the stack wakes.
func (h *harness) request(stack string) {
	h.isAwaited[stack], h.lastUse[stack] = true, h.Now
	h.run(0)
	h.isAwaited[stack] = !h.isRunning(stack + "_web")
}

func TestAStackSleepsAndWakesInTheOrderOfItsDependencies(t *testing.T) {
	h := newHarness(t, "shop")
	h.events = nil

	h.run(59 * time.Second)
	h.wantState("shop", shoalapi.Awake, "in the last")
	h.run(time.Second)
	h.wantState("shop", shoalapi.Asleep, "")

	h.request("shop")
	h.wantState("shop", shoalapi.Awake, "")

	want := []string{"shop_web shutdown", "shop_db shutdown", "shop_db running", "shop_web running"}
	if !slices.Equal(h.events, want) {
		t.Errorf("got %q, want %q", h.events, want)
	}
}

func TestWhatKeepsAStackAwake(t *testing.T) {
	editReport := func(edit func(*sleep.Report)) func(*harness) { return func(h *harness) { h.edit = edit } }
	editService := func(name string, edit func(*cluster.Service)) func(*harness) {
		return func(h *harness) { plantest.Change(h.Swarm, name, edit) }
	}

	for reason, cause := range map[string]func(*harness){
		"has not reported on shop_web": editReport(func(r *sleep.Report) { r.Traffic = nil }),
		"has not reported on it":       editReport(func(r *sleep.Report) { r.Work = nil }),
		"shop_web has an open request": editReport(func(r *sleep.Report) {
			r.Traffic["shop_web"] = sleep.Traffic{IdleFor: time.Hour, IsOpen: true}
		}),
		"shop_db has an exec": editReport(func(r *sleep.Report) {
			r.Work["shop_db"] = sleep.Work{IdleFor: time.Hour, HasSession: true}
		}),
		"shop_db has been at work": editReport(func(r *sleep.Report) {
			r.Work["shop_db"] = sleep.Work{IdleFor: 50 * time.Second}
		}),
		"no node runs the edge": func(h *harness) {
			plantest.Change(h.Swarm, cluster.SingletonID, func(e *cluster.Edge) { e.Enabled = false })
		},
		"no request could wake": editService("shop_web", func(s *cluster.Service) { delete(s.Spec.Labels, "shoal.http") }),
	} {
		t.Run(reason, func(t *testing.T) {
			h := newHarness(t, "shop")
			cause(h)
			h.run(time.Hour)
			h.wantState("shop", shoalapi.Awake, reason)
		})
	}
}

func TestAServiceWithOtherClientsMustNotSleep(t *testing.T) {
	for want, edit := range map[string]func(*swarm.ServiceSpec){
		"publishes a port": func(s *swarm.ServiceSpec) {
			s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 5432}}}
		},
		"is on network host": func(s *swarm.ServiceSpec) {
			s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: "host"}}
		},
	} {
		var spec swarm.ServiceSpec
		spec.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelSleepAfter: "1m"}
		edit(&spec)
		if got := idle.FindOwnObstacle(&spec); !strings.Contains(got, want) {
			t.Errorf("got the obstacle %q, want %q", got, want)
		}
	}
}

func TestNothingStopsUntilTheEdgeHasConfirmed(t *testing.T) {
	h := newHarness(t, "shop")
	h.events = nil
	h.edit = func(r *sleep.Report) { r.Traffic["shop_web"] = sleep.Traffic{IdleFor: time.Hour} }

	h.run(time.Minute)
	h.wantState("shop", shoalapi.FallingAsleep, "")

	h.edit = nil
	h.request("shop")
	h.wantState("shop", shoalapi.Awake, "")
	if len(h.events) > 0 {
		t.Errorf("got %q, want no start or stop", h.events)
	}
}

func TestRemovingTheLabelWakesTheService(t *testing.T) {
	h := newHarness(t, "shop")
	h.run(time.Minute)

	for _, name := range []string{"shop_web", "shop_db"} {
		plantest.Change(h.Swarm, name, func(s *cluster.Service) { s.Spec.Labels[cluster.LabelSleepAfter] = "off" })
	}
	h.run(0)
	h.run(time.Hour)
	if !h.isRunning("shop_web") || !h.isRunning("shop_db") {
		t.Errorf("the services do not run after %q", h.events)
	}
}

func TestDisablingTheEdgeWakesTheStack(t *testing.T) {
	h := newHarness(t, "shop")
	h.run(time.Minute)

	plantest.Change(h.Swarm, cluster.SingletonID, func(e *cluster.Edge) { e.Enabled = false })
	h.run(0)
	h.wantState("shop", shoalapi.Awake, "no node runs the edge")
}

func TestStacksWaitForMemoryInOrder(t *testing.T) {
	h := newHarness(t, "a", "b", "c", "d")
	h.run(time.Minute)

	for _, stack := range []string{"a", "b", "d", "c"} { // two of them fit
		h.request(stack)
		h.run(10 * time.Second)
	}
	h.wantState("b", shoalapi.Awake, "")
	h.wantState("d", shoalapi.Waking, "cannot spare")

	h.run(20 * time.Second)
	h.wantState("a", shoalapi.Asleep, "")
	h.wantState("d", shoalapi.Awake, "")
	h.wantState("c", shoalapi.Waking, "cannot spare")

	h.isAwaited["c"] = false
	h.run(0)
	h.wantState("c", shoalapi.UnableToWake, "")
}

func TestStacksTakeTurnsToStart(t *testing.T) {
	h := newHarness(t, "a", "b", "c", "d", "e")
	h.edit = func(r *sleep.Report) { r.FreeMemory = 10_000 * megabyte }
	plantest.Change(h.Swarm, "n1", func(n *cluster.Node) { n.Description.Resources.NanoCPUs = 1e9 })
	h.run(time.Minute)

	// No task moves, so each start hangs.
	for _, want := range []int{2, 4, 5} {
		for _, stack := range h.stacks {
			h.isAwaited[stack] = true
		}
		h.Plan(observingPlanner{harness: h})
		h.Settle(service.Planner{})
		h.Plan(observingPlanner{harness: h})

		started := 0
		for s := range store.List[*cluster.Service](h.Store.Snapshot()) {
			if s.Sleep.Is(sleep.Waking) && s.WantsEdge() {
				started++
			}
		}
		if started != want {
			t.Errorf("got %d stacks that may start, want %d", started, want)
		}
		h.Now = h.Now.Add(10 * time.Second)
	}

	h.run(0)
	h.wantState("e", shoalapi.Awake, "")
}

func TestRandomRequestsNeverExceedTheMemory(t *testing.T) {
	stacks := []string{"a", "b", "c", "d"}
	rapid.Check(t, func(rt *rapid.T) {
		h := newHarness(t, stacks...)
		h.run(time.Minute)

		for range rapid.IntRange(1, 12).Draw(rt, "steps") {
			for _, stack := range rapid.SliceOfN(rapid.SampledFrom(stacks), 0, 3).Draw(rt, "requests") {
				h.isAwaited[stack], h.lastUse[stack] = true, h.Now
			}
			h.run(time.Duration(rapid.IntRange(0, 70).Draw(rt, "seconds")) * time.Second)

			report, _ := h.Use("n1")
			for _, stack := range stacks {
				h.isAwaited[stack] = h.isAwaited[stack] && !h.isRunning(stack+"_web")
				if h.isAwaited[stack] && report.FreeMemory >= 3*taskMemory {
					rt.Fatalf("stack %s is %s, although it fits", stack, h.describe(stack))
				}
				if slices.ContainsFunc(h.Tasks(stack+"_web"), func(t *cluster.Task) bool { return t.Attempt > 0 }) {
					rt.Fatalf("a sleep of %s has counted as a restart", stack)
				}
			}
			if report.FreeMemory < 0 {
				rt.Fatalf("more stacks run than fit: %q", h.events)
			}
		}
	})
}
