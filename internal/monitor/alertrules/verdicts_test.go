package alertrules

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/lib/usage"
)

// replaceTasks stops both tasks of web, and adds a successor to each.
func (f *fixture) replaceTasks(desired, state swarm.TaskState) {
	f.end("web1", swarm.TaskStateShutdown, "")
	f.end("web2", swarm.TaskStateShutdown, "")
	f.pass(time.Second)

	for slot, id := range []string{"next1", "next2"} {
		next := newTask(id, slot+1)
		next.DesiredState, next.Status.State = desired, state
		f.Put(next)
	}
}

func (f *fixture) setSleep(state *sleep.State) {
	web := cluster.ShallowCopy(plantest.Get[*cluster.Service](f.Swarm, "web"))
	if web.Sleep = state; state != nil {
		state.Since, state.SpecVersion = f.Now, web.Version.Index
	}

	_, err := f.Store.Update(f.Context(), func(tx *store.Tx) error {
		tx.Write(store.PutState(web))
		return nil
	})
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) wantResult(judge func(*World, *service) Verdict, want string) {
	f.Helper()
	if got := f.judge(eachService(judge)); got != want {
		f.Errorf("got %s, want %s", got, want)
	}
}

func newSleepingFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.web(func(s *cluster.Service) {
		s.Spec.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelSleepAfter: "1h"}
	})
	for _, id := range []string{"web1", "web2"} {
		plantest.Change(f.Swarm, id, func(t *cluster.Task) { t.RunningAt = t.CreatedAt })
	}

	f.pass(time.Hour)
	f.replaceTasks(swarm.TaskStateReady, swarm.TaskStateReady)
	f.setSleep(&sleep.State{Phase: sleep.Asleep})
	return f
}

func TestASleepingServiceAlertsOnlyIfItCannotWake(t *testing.T) {
	f := newSleepingFixture(t)
	f.Put(&cluster.AlertRule{Spec: cluster.AlertRuleSpec{Name: "few", Service: "*", Below: "tasks=1"}})
	f.expect()

	f.setSleep(&sleep.State{Phase: sleep.Waking})
	f.expect()
	f.wantResult(serviceDown, "unknown")

	f.setSleep(&sleep.State{Phase: sleep.Asleep, Shortage: "no memory"})
	f.expect("service-down: cannot wake: no memory", "few: has tasks below 1")
}

func TestAKillAtFallingAsleepAlertsUntilACleanStop(t *testing.T) {
	f := newSleepingFixture(t)
	plantest.Change(f.Swarm, "web1", func(t *cluster.Task) {
		t.Finding = &cluster.Finding{Kind: cluster.FindingKilled, Message: "a task ignored SIGTERM"}
	})
	f.expect("sleep-killed: was killed as it fell asleep, and may have lost data: a task ignored SIGTERM")

	f.setSleep(nil)
	plantest.Change(f.Swarm, "next1", func(t *cluster.Task) {
		t.DesiredState, t.Status.State, t.RunningAt = swarm.TaskStateRunning, swarm.TaskStateRunning, f.Now
	})
	f.wantResult(sleepKilled, "unknown")

	f.end("next1", swarm.TaskStateShutdown, "")
	f.wantResult(sleepKilled, "fine")
}

func TestAPlannedStopNeitherRaisesNorClearsAnAlert(t *testing.T) {
	f := newFixture(t)
	f.replaceTasks(swarm.TaskStateRunning, swarm.TaskStatePending)

	v := &cluster.Volume{Name: "data", Home: "a", Epoch: 1, Users: []cluster.VolumeUser{{Service: "web", Slot: 1}}}
	v.ID, v.Moving = "v", &cluster.VolumeMove{To: "a", Step: cluster.StepLast, Since: f.Now}
	f.Put(v)
	f.pass(10 * time.Minute)
	f.wantResult(serviceDown, "unknown")
	f.wantResult(serviceShort, "unknown")

	f.end("next2", swarm.TaskStateFailed, "exit 3")
	f.wantResult(serviceDown, "holds")

	f.end("next2", swarm.TaskStateShutdown, "")
	f.pass(5 * time.Minute) // the move hangs
	f.wantResult(serviceDown, "holds")
}

func TestAPlannedStartGetsItsUsualTime(t *testing.T) {
	f := newFixture(t)
	plantest.Change(f.Swarm, "web1", func(t *cluster.Task) { t.RunningAt = t.CreatedAt.Add(time.Minute) })
	f.replaceTasks(swarm.TaskStateRunning, swarm.TaskStateStarting)
	f.expect("service-down after 2m0s: has 0 of 2 tasks")

	f.end("next1", swarm.TaskStateFailed, "exit 3")
	f.expect("service-down: has 0 of 2 tasks: web.1 failed")
}

func TestAStartAfterARestoreGetsTheTimeOfADeploy(t *testing.T) {
	f := newFixture(t)
	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{cluster.LabelStack: "shop"} })
	f.pass(time.Hour)
	f.replaceTasks(swarm.TaskStateRunning, swarm.TaskStateStarting)
	f.expect("service-down: has 0 of 2 tasks")

	outcomes := []cluster.Outcome{{Number: 2, State: cluster.RevisionRolling}}
	f.Put(&cluster.Stack{ID: "shop", Outcomes: outcomes, Rollout: &cluster.Rollout{}})
	f.expect("service-down after 5m0s: has 0 of 2 tasks")
}

func TestErrorsAlertWhileAServiceIsFailing(t *testing.T) {
	f := newRoutedFixture(t)
	version := cluster.TemplateVersion(&newTask("", 1).Spec)
	f.signals.Requests.Recent.Add("web", version, usage.Requests{Statuses: [5]uint64{4: 20}})
	f.signals.Requests.ForErrors.Add("web", version, usage.Requests{Statuses: [5]uint64{1: 9000, 4: 20}})
	f.expect("service-errors: fails 100 % of its requests: 20 of 20 in the last minute; see ")
}
