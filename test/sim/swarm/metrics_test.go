//go:build !race

package swarm

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

func (h *host) metrics(t *testing.T, kind usage.Kind, since, until time.Time) (res usage.Result) {
	t.Helper()
	path := fmt.Sprintf("/shoal/v1/metrics?of=%s&since=%d&until=%d", kind, since.Unix(), until.Unix())
	if err := h.get(t.Context(), path, &res); err != nil {
		t.Fatalf("%s: %v", h.name, err)
	}
	return res
}

// Every manager has the history of a service and a node that are gone, even the leader that was down meanwhile.
func TestMetricsOutliveTheirSources(t *testing.T) {
	runScenarioWith(t, runOptions{HistorySize: "1GB"}, 3, 1, func(t *testing.T, w *world) {
		advanceTime(3 * usage.Interval)
		leader, worker := w.waitForLeader(t), w.hosts[3]
		leader.crash(true)
		advanceTime(3 * usage.Interval)

		w.createService(t, "web", 6)
		advanceTime(3 * usage.Interval)
		since := time.Now()
		advanceTime(3 * usage.Interval)
		until := time.Now()
		advanceTime(2 * usage.Interval)

		w.retryRequest(t, http.MethodDelete, "/services/web", nil)
		advanceTime(3 * usage.Interval)
		tasks := w.waitForLeader(t).metrics(t, usage.Tasks, since, until)
		if len(tasks.Series) != 6 || len(tasks.Missing) != 1 || tasks.Missing[0].Why != "it is down" {
			t.Errorf("%d tasks, missing %v", len(tasks.Series), tasks.Missing)
		}

		workerID := worker.id()
		worker.crash(true)
		w.retryRequest(t, http.MethodDelete, "/nodes/"+workerID+"?force=1", nil)
		leader.start()
		advanceTime(time.Minute)

		for _, h := range w.hosts[:3] {
			services := h.metrics(t, usage.Services, since, until).Series
			isWrong := func(v usage.Value) bool { return v != 6<<20 }
			if len(services) != 1 || services[0].Name != "web" ||
				slices.ContainsFunc(services[0].Values["memory"], isWrong) {
				t.Errorf("%s has %+v", h.name, services)
			}

			nodes := h.metrics(t, usage.Nodes, since, until).Series
			if len(nodes) != 3 || !slices.ContainsFunc(nodes, func(s usage.Series) bool { return s.ID == workerID }) {
				t.Errorf("%s has the nodes %+v", h.name, nodes)
			}
		}
	})
}

func TestMetricsWithoutQuorum(t *testing.T) {
	runScenarioWith(t, runOptions{HistorySize: "1GB"}, 3, 0, func(t *testing.T, w *world) {
		advanceTime(usage.Interval) // a node that has only just joined would get no task
		w.createService(t, "web", 3)
		advanceTime(3 * usage.Interval)
		w.hosts[1].crash(true)
		w.hosts[2].crash(true)
		advanceTime(time.Minute)

		res := w.hosts[0].metrics(t, usage.Services, time.Now().Add(-3*usage.Interval), time.Now())
		if len(res.Series) != 1 || res.Series[0].Summary[usage.TaskCount] != 1 || len(res.Missing) != 2 {
			t.Errorf("%+v", res)
		}
	})
}

// A reason would make the swarm degraded, which stops an upgrade.
func TestFullHistoryIsOnlyAWarning(t *testing.T) {
	runScenarioWith(t, runOptions{HistorySize: "1MB"}, 1, 0, func(t *testing.T, w *world) {
		w.createService(t, "web", 4)
		advanceTime(time.Minute)

		var health struct{ Reasons, Warnings []string }
		err := w.hosts[0].get(t.Context(), "/shoal/v1/swarm/health", &health)
		mentions := func(s string) bool { return strings.Contains(s, `raise "history-size"`) }
		if err != nil || !slices.ContainsFunc(health.Warnings, mentions) ||
			slices.ContainsFunc(health.Reasons, mentions) {
			t.Errorf("%v, %v", health, err)
		}
	})
}
