//go:build !race

package swarm

import (
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

func (w *world) expectState(t *testing.T, h *host, want swarm.NodeState) {
	t.Helper()
	if n, _ := store.Get[*cluster.Node](w.snapshot(), h.id()); n.Status.State != want {
		t.Fatalf("%s: got %+v, want %s", h.name, n.Status, want)
	}
}

func TestTasksOutlastAStoppedLeaderForTwoMinutes(t *testing.T) {
	runScenario(t, 3, 1, func(t *testing.T, w *world) {
		w.createService(t, "web", 4)
		w.mustSettle(t)
		before := w.containers()

		stopped, worker := w.waitForLeader(t), w.hosts[3]
		stopped.stop()
		worker.stop()
		advanceTime(30 * time.Second)
		w.expectState(t, stopped, swarm.NodeStateDisconnected)

		stopped.start()
		advanceTime(10 * time.Second)
		w.expectState(t, stopped, swarm.NodeStateReady)

		w.downFor(5*time.Second, false, w.waitForLeader(t))
		advanceTime(65 * time.Second)
		w.expectState(t, worker, swarm.NodeStateDisconnected)
		for task := range worker.runningTasks() {
			if record, _ := store.Get[*cluster.Task](w.snapshot(), task); !record.WantsToRun() || before[task] == "" {
				t.Errorf("got task %s with the desired state %s, want the same one running", task, record.DesiredState)
			}
		}

		advanceTime(12 * time.Second)
		w.expectState(t, worker, swarm.NodeStateDown)
	})
}

func TestAMachineThatGoesAwayIsNotWaitedFor(t *testing.T) {
	runScenario(t, 1, 2, func(t *testing.T, w *world) {
		halted, unplugged := w.hosts[1], w.hosts[2]
		w.mustSettle(t)
		halted.shuttingDown.Store(true)
		halted.stop()
		unplugged.stop()
		advanceTime(10 * time.Second)
		w.expectState(t, halted, swarm.NodeStateDown)
		w.expectState(t, unplugged, swarm.NodeStateDisconnected)

		w.net.update(func() { w.net.up[unplugged.ip] = false })
		advanceTime(8 * time.Second)
		w.expectState(t, unplugged, swarm.NodeStateDown)
	})
}

func TestAClockJumpsByAYearAndBack(t *testing.T) {
	for name, restarts := range map[string]bool{"while it runs": false, "across a restart": true} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, 1, 1, func(t *testing.T, w *world) {
				leader := w.hosts[0]
				job := serviceSpec("job", "job", 1)
				job.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}
				job.Labels[cluster.LabelSchedule] = "@every 1h"
				w.createService(t, "web", 2)
				w.mustSettle(t)                                             // first, since the rules are checked less often than it looks for writes
				w.retryRequest(t, http.MethodGet, shoalapi.PathAlerts, nil) // turns alerts on

				leader.clockOffset.Store(int64(year))
				w.retryRequest(t, http.MethodPost, "/services/create", job)
				for _, h := range w.hosts {
					for c := range maps.Values(h.runningTasks()) {
						_ = h.currentEngine().Crash(c.ID, 1) // the successors wait for a date in the false future
					}
				}
				advanceTime(time.Second)

				if restarts {
					leader.stop()
				}
				leader.clockOffset.Store(0)
				leader.start()
				advanceTime(30 * time.Second)

				snap := w.snapshot()
				if got := len(w.containers()); got != 2 {
					t.Errorf("got %d running tasks, want 2", got)
				}
				for s := range store.List[*cluster.Service](snap) {
					if s.Schedule != nil && time.Until(s.Schedule.Next) > time.Hour || s.CreatedAt.After(time.Now()) {
						t.Errorf("got service %s created at %v with the schedule %+v", s.Spec.Name, s.CreatedAt, s.Schedule)
					}
				}

				isJump := func(a cluster.AlertStatus) bool { return a.Rule == "clock-jump" }
				if alerts := snap.Alerts(time.Now(), false).Alerts; !slices.ContainsFunc(alerts, isJump) {
					t.Errorf("got the alerts %+v, want clock-jump", alerts)
				}
			})
		})
	}
}
