package agent_test

import (
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkRoutes gives the stack of newRoutedFixture a rollout that requests the paths, and from oldTask as a baseline.
func (f *fixture) checkRoutes(oldTask string, paths ...string) {
	check := &cluster.RouteCheck{Service: "shop_web", OldTask: oldTask}
	for _, path := range paths {
		check.Before = append(check.Before, cluster.RouteRequest{Address: path, Host: "a.test", Path: path, Port: 3000})
	}
	check.After = check.Before

	stack := &cluster.Stack{ID: "shop", Outcomes: []cluster.Outcome{{State: cluster.RevisionRolling}}}
	stack.Rollout = &cluster.Rollout{BaseIndex: 7, RouteChecks: []*cluster.RouteCheck{check}}
	f.update(func(tx *store.Tx) { tx.Write(store.Create(stack)) })
}

func TestATaskIsReadyOnceItsRouteAnswers(t *testing.T) {
	for name, c := range map[string]struct {
		answer             func(w http.ResponseWriter, age time.Duration)
		readyAt, overdueAt time.Duration
	}{
		"not found": {
			answer:  func(w http.ResponseWriter, _ time.Duration) { w.WriteHeader(http.StatusNotFound) },
			readyAt: time.Second,
		},
		"a redirect": {
			answer: func(w http.ResponseWriter, _ time.Duration) {
				w.Header().Set("Location", "/again")
				w.WriteHeader(http.StatusFound)
			},
			readyAt: time.Second,
		},
		"its own maintenance": {
			answer: func(w http.ResponseWriter, _ time.Duration) {
				w.Header().Set("Retry-After", "60")
				w.WriteHeader(http.StatusServiceUnavailable)
			},
			readyAt: time.Second,
		},
		"a slow page": {
			answer:  func(http.ResponseWriter, time.Duration) { time.Sleep(20500 * time.Millisecond) },
			readyAt: 21 * time.Second,
		},
		"a warm-up": {
			answer: func(w http.ResponseWriter, age time.Duration) {
				if age < 40*time.Second {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
			},
			readyAt: 42 * time.Second,
		},
		"errors": {
			answer:    func(w http.ResponseWriter, _ time.Duration) { w.WriteHeader(http.StatusInternalServerError) },
			overdueAt: 17 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, task := newRoutedFixture(t, "0.0.0.0:3000")
				began := time.Now()
				f.site = func(w http.ResponseWriter, _ *http.Request) { c.answer(w, time.Since(began)) }
				f.checkRoutes("", "/")
				f.startAgent()
				task.ServiceName = "shop_web"
				f.createTasks(task)

				var readyAt, overdueAt time.Duration
				for readyAt+overdueAt == 0 && time.Since(began) < time.Minute {
					settle(time.Second)
					if got := f.task("a"); got.Status.State == swarm.TaskStateRunning {
						readyAt = time.Since(began)
					} else if got.Finding != nil && got.Finding.IsOverdue {
						overdueAt = time.Since(began)
					}
				}
				if readyAt != c.readyAt || overdueAt != c.overdueAt {
					t.Errorf("ready at %s and overdue at %s, want %s and %s",
						readyAt, overdueAt, c.readyAt, c.overdueAt)
				}
			})
		})
	}
}

// The task stops while one of its routes hangs.
func TestBaselineNamesTheRoutesThatFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, task := newRoutedFixture(t, "0.0.0.0:3000")
		f.site = func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/error":
				w.WriteHeader(http.StatusBadGateway)
			case "/hang":
				<-r.Context().Done()
			}
		}
		f.startAgent()
		task.ServiceName = "shop_web"
		f.createTasks(task)
		settle(time.Second)

		f.checkRoutes("a", "/error", "/", "/hang")
		settle(time.Second)
		f.updateTask("a", func(t *cluster.Task) { t.DesiredState = swarm.TaskStateShutdown })
		settle(10 * time.Second)

		got := f.task("a").FailedBaseline()
		if got == nil || got.Rollout != 7 || !slices.Equal(got.Indexes, []int{0, 2}) {
			t.Errorf("got the baseline %+v, want the requests 0 and 2 of rollout 7", got)
		}
	})
}
