package idle_test

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

// newCurrentHarness has the stack "shop" on a node of the present version. edit changes the spec of its web.
func newCurrentHarness(t *testing.T, edit func(*swarm.ServiceSpec)) *harness {
	h := newHarness(t, "shop")
	if edit != nil {
		plantest.Change(h.Swarm, "shop_web", func(s *cluster.Service) { edit(&s.Spec) })
		h.run(0)
	}
	return h
}

// planOnly lets time pass and plans, while no task moves.
func (h *harness) planOnly(d time.Duration) {
	h.Now = h.Now.Add(d)
	for range 3 {
		h.Plan(observingPlanner{harness: h})
		h.Settle(service.Planner{})
	}
}

// moveTasksOf brings the service's tasks that should run into a state.
func (h *harness) moveTasksOf(name string, to swarm.TaskState) {
	for _, t := range h.Tasks(name) {
		if t.DesiredState == swarm.TaskStateRunning {
			h.moveTask(t, to)
		}
	}
	h.planOnly(0)
}

func (h *harness) findWeb() *cluster.Service {
	web, _ := store.Get[*cluster.Service](h.Store.Snapshot(), "shop_web")
	return web
}

func (h *harness) wantVisitorsHeld(when string, want bool) {
	h.Helper()
	if got := h.findWeb().SleepRoute().IsAsleep; got != want {
		h.Errorf("%s: the edge holds visitors: %v, want %v", when, got, want)
	}
}

// wakeWithSlowDatabase returns a stack whose web runs for a waiting request, while its db is still starting.
func wakeWithSlowDatabase(t *testing.T, dependency string) *harness {
	h := newCurrentHarness(t, func(s *swarm.ServiceSpec) {
		delete(s.Labels, "shoal.depends-on")
		if dependency != "" {
			s.Labels["shoal.depends-on"] = dependency
		}
	})
	h.run(time.Minute)
	h.wantState("shop", shoalapi.Asleep, "")

	h.isAwaited["shop"] = true
	h.planOnly(0)
	h.moveTasksOf("shop_db", swarm.TaskStateStarting)
	h.moveTasksOf("shop_web", swarm.TaskStateRunning)
	if !h.isRunning("shop_web") {
		t.Fatal("web does not run")
	}
	return h
}

// staleObserver has the harness's reports, and says that they are from before the tasks' starts.
type staleObserver struct{ *harness }

func (o staleObserver) Use(node string) (*sleep.Report, time.Time) {
	report, at := o.harness.Use(node)
	return report, at.Add(-time.Second)
}

func TestVisitorsWaitForADependencyAndNotForAReport(t *testing.T) {
	h := wakeWithSlowDatabase(t, "db:service_started")
	h.planOnly(25 * time.Second)
	h.wantVisitorsHeld("while db starts", true)

	for _, task := range h.Tasks("shop_db") {
		if task.WantsToRun() {
			h.moveTask(task, swarm.TaskStateRunning)
		}
	}
	plan := idle.Planner{}.Plan(h.Store.Snapshot(), idle.Key, reconcile.Env{Now: h.Now, Observed: staleObserver{h}})
	for _, g := range plan.Groups {
		for _, c := range g.Changes {
			if s := c.Value.(*cluster.Service); s.ID == "shop_web" && !s.SleepRoute().IsAsleep {
				return
			}
		}
	}
	t.Errorf("got the plan %+v, want one that lets visitors in", plan)
}

func TestVisitorsWaitALimitedTimeForOtherServices(t *testing.T) {
	h := wakeWithSlowDatabase(t, "")
	h.planOnly(19 * time.Second)
	h.wantVisitorsHeld("after 19 s", true)
	h.planOnly(time.Second)
	h.wantVisitorsHeld("after 20 s", false)
}

func TestVisitorsWaitLongerThroughAStop(t *testing.T) {
	h := newCurrentHarness(t, nil)
	usual := h.findWeb().SleepRoute().Patience
	h.planOnly(time.Minute)

	h.isAwaited["shop"] = true
	h.planOnly(3 * time.Second)
	if got, want := h.findWeb().SleepRoute().Patience, usual+h.Tasks("shop_web")[0].StopGracePeriod(); got != want {
		t.Errorf("a request waits for %s, want %s", got, want)
	}
}

func TestTheEdgeLearnsOfADependencyOnALostNode(t *testing.T) {
	h := newCurrentHarness(t, nil)
	h.run(time.Minute)
	h.Node("n2", func(n *cluster.Node) { n.Level, n.Status.State = cluster.Level, swarm.NodeStateDown })

	h.isAwaited["shop"] = true
	h.planOnly(0)
	if h.findWeb().SleepRoute().HasTrouble {
		t.Error("a sound wake has trouble")
	}

	for _, task := range h.Tasks("shop_db") {
		plantest.Change(h.Swarm, task.ID, func(t *cluster.Task) { t.NodeID = "n2" })
	}
	h.Plan(observingPlanner{harness: h})
	if !h.findWeb().SleepRoute().HasTrouble {
		t.Error("browsers would be told that the site is starting")
	}
}

func TestAWorkersOutputKeepsAStackAwakeForAMinute(t *testing.T) {
	h := newCurrentHarness(t, nil)
	quietFor := 59 * time.Second
	h.edit = func(r *sleep.Report) {
		r.Work["shop_db"] = sleep.Work{IdleFor: time.Hour, Output: "has written a file", QuietFor: quietFor}
	}

	h.run(time.Hour)
	h.wantState("shop", shoalapi.Awake, "shop_db has written a file")
	quietFor = time.Minute
	h.run(0)
	h.wantState("shop", shoalapi.Asleep, "")
}

func TestACommandToSleepWaitsOnlyForAnOpenSession(t *testing.T) {
	h := newCurrentHarness(t, nil)
	work := sleep.Work{HasSession: true}
	h.edit = func(r *sleep.Report) { r.Work["shop_db"] = work }
	putToSleep := func() {
		changes, err := idle.PutToSleep(h.Store.Snapshot(), "shop", h, h.Now)
		if err != nil {
			t.Fatal(err)
		}

		_, err = h.Store.Update(t.Context(), func(tx *store.Tx) error {
			for _, c := range changes {
				tx.Write(c)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		h.run(0)
	}

	h.run(time.Second)
	putToSleep()
	h.run(10 * time.Second)
	h.wantState("shop", shoalapi.Awake, "shop_db has an exec")

	// The report of a session's end may arrive after the command.
	putToSleep()
	h.wantState("shop", shoalapi.FallingAsleep, "")
	work.IdleFor = time.Millisecond
	h.run(0)
	h.wantState("shop", shoalapi.Asleep, "")
}

func TestAJobHasAMinuteToShowItself(t *testing.T) {
	h := newCurrentHarness(t, nil)
	for _, name := range []string{"shop_web", "shop_db"} {
		plantest.Change(h.Swarm, name, func(s *cluster.Service) { s.Spec.Labels[cluster.LabelSleepAfter] = "10s" })
	}
	h.edit = func(r *sleep.Report) { r.Work["shop_db"] = sleep.Work{IdleFor: time.Hour, QuietFor: time.Hour} }

	h.run(59 * time.Second)
	h.wantState("shop", shoalapi.Awake, "in the last")
	h.run(time.Second)
	h.wantState("shop", shoalapi.Asleep, "")
}

func TestAStackStaysAwakeIfItCouldNotWake(t *testing.T) {
	const reason = "too little free memory"
	h := newHarness(t, "a", "b")
	h.edit = func(r *sleep.Report) { r.FreeMemory -= 150 * megabyte } // 50 MB are left

	// The other stack is in use, and so makes no room.
	h.lastUse["b"] = h.Now.Add(time.Minute)
	h.run(time.Minute)
	h.wantState("a", shoalapi.Awake, reason)

	h.run(time.Minute)
	h.wantState("a", shoalapi.Asleep, "")
	h.wantState("b", shoalapi.Asleep, "")

	alone := newHarness(t, "shop")
	alone.edit = func(r *sleep.Report) { r.FreeMemory = 50 * megabyte }
	_, err := idle.PutToSleep(alone.Store.Snapshot(), "shop", alone, alone.Now)
	if err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("a user's command: got the error %v, want %q", err, reason)
	}
}

func TestARefusedWakeStaysStoredUntilTheStackFits(t *testing.T) {
	h := newCurrentHarness(t, nil)
	h.run(time.Minute)

	free := int64(300 * megabyte)
	h.edit = func(r *sleep.Report) { r.FreeMemory = free }
	h.request("shop")
	h.isAwaited["shop"] = false
	h.run(0)

	before := h.Store.Snapshot().Index()
	free += megabyte
	h.run(time.Hour)
	if state := h.findWeb().Sleep; state.Cause != "" || !strings.Contains(state.Shortage, "cannot spare") {
		t.Errorf("after the visitor has left: got %+v, want only the shortage", state)
	}
	if h.Store.Snapshot().Index() != before {
		t.Error("the shortage was written again")
	}

	free = 600 * megabyte
	h.run(0)
	if state := h.findWeb().Sleep; !state.Is(sleep.Asleep) || state.Shortage != "" {
		t.Errorf("with enough memory: got %+v, want a plain sleep", state)
	}
}
