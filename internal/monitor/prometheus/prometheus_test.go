package prometheus

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/usage"
)

type oneTask struct{}

func (oneTask) Node() usage.Counters                                  { return usage.EmptyCounters() }
func (oneTask) Requests(context.Context) *usage.EdgeCounts            { return nil }
func (oneTask) Verdicts(context.Context) []shoalapi.Verdict           { return nil }
func (oneTask) Swarm(context.Context) ([]swarm.Service, []swarm.Node) { return nil, nil }

func (oneTask) Allocated() float64 { return 4096 }

func (oneTask) Tasks(context.Context) []usage.TaskSample {
	t := usage.TaskSample{Subject: usage.Subject{ID: "t", Service: "web", Stack: "a\"\n\xff"}}
	t.Counters = usage.EmptyCounters()
	t.Counters[usage.CPUSeconds] = 1.5
	return []usage.TaskSample{t}
}

func (oneTask) Alerts(context.Context) []cluster.AlertStatus {
	firing := cluster.AlertInfo{Rule: "node-down", Level: cluster.AlertCritical, FiredAt: time.Now()}
	firing.Subject = cluster.AlertSubject{ID: "n", Name: "node8"}
	return []cluster.AlertStatus{{AlertInfo: firing}, {AlertInfo: cluster.AlertInfo{Rule: "pending"}}}
}

func scrape(token, authorization string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/metrics", nil)
	r.Header.Set("Authorization", authorization)
	Handler(oneTask{}, "1.0", token).ServeHTTP(w, r)
	return w
}

func TestOnlyMeasuredValuesAreServed(t *testing.T) {
	want := `# HELP shoal_alert_active 1 for each alert that fires.
# TYPE shoal_alert_active gauge
shoal_alert_active{level="critical",rule="node-down",subject="node8",subject_id="n"} 1
# HELP shoal_build_info Always 1, with the daemon's version.
# TYPE shoal_build_info gauge
shoal_build_info{version="1.0"} 1
# HELP shoal_daemon_allocated_bytes_total Bytes that the daemon has allocated since its start.
# TYPE shoal_daemon_allocated_bytes_total counter
shoal_daemon_allocated_bytes_total 4096
# HELP shoal_task_cpu_seconds_total CPU time used.
# TYPE shoal_task_cpu_seconds_total counter
shoal_task_cpu_seconds_total{service="web",slot="0",stack="a\"\n�",task_id="t"} 1.5
`
	if got := scrape("", "").Body.String(); got != want {
		t.Errorf("got\n%s", got)
	}
}

func TestToken(t *testing.T) {
	for header, ok := range map[string]bool{"Bearer key": true, "bearer key": true, "": false, "Bearer ke": false, "Basic key": false} {
		w := scrape("key", header)
		if (w.Code == http.StatusOK) != ok || strings.Contains(w.Body.String(), "shoal_") != ok {
			t.Errorf("%q: %d %s", header, w.Code, w.Body)
		}
	}
}

func TestServeTLS(t *testing.T) {
	certs := httptest.NewTLSServer(nil) // only for its certificate and a client that trusts it
	defer certs.Close()

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, l, certs.TLS, Handler(oneTask{}, "1.0", ""), slog.New(slog.DiscardHandler)) }()

	resp, err := certs.Client().Get("https://" + l.Addr().String() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()

	stop()
	if err := <-done; err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("%s, then %v", resp.Status, err)
	}
}

// sleepers has a service that sleeps, and one that cannot wake.
type sleepers struct{ oneTask }

func (sleepers) Swarm(context.Context) (services []swarm.Service, _ []swarm.Node) {
	for _, id := range []string{"wiki", "shop"} {
		s := swarm.Service{ID: id, ServiceStatus: &swarm.ServiceStatus{}}
		s.Spec.Name, s.Spec.Labels = id, map[string]string{cluster.LabelStack: id, cluster.LabelSleepAfter: "1h"}
		services = append(services, s)
	}
	return services, nil
}

func (sleepers) Verdicts(context.Context) []shoalapi.Verdict {
	return []shoalapi.Verdict{
		{ID: "wiki", Name: "wiki", Health: shoalapi.HealthOK, State: "asleep"},
		{ID: "shop", Name: "shop", Health: shoalapi.HealthDown, State: shoalapi.StateDown},
	}
}

func TestAServiceThatCannotWakeIsNotAsleep(t *testing.T) {
	w := httptest.NewRecorder()
	Handler(sleepers{}, "1.0", "").ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))

	for _, want := range []string{
		`shoal_service_asleep{service="wiki",stack=""} 1`,
		`shoal_service_asleep{service="shop",stack=""} 0`,
		`shoal_service_verdict{health="down",service="shop",stack="",state="down"} 1`,
	} {
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("got\n%s\nwant %s", w.Body, want)
		}
	}
}
