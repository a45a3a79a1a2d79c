package httpapi_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
)

func TestJobs(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Outside)
	h := swarmHandler(sw)
	for _, r := range [][2]string{{"GET", "/shoal/v1/schedules"}, {"GET", "/shoal/v1/services/nightly/schedule"},
		{"POST", "/shoal/v1/services/nightly/run"}} {
		w := request(t, h, r[0], r[1], "", "")
		if w.Code != 503 || !strings.Contains(errorMessage(t, w), "not a swarm manager") {
			t.Errorf("%s on a node in no swarm: %d %s", r, w.Code, w.Body)
		}

		if w := request(t, httpapi.New(httpapi.Config{}), r[0], r[1], "", ""); w.Code != 501 {
			t.Errorf("%s without a backend: %d", r, w.Code)
		}
	}

	sw.Become(apitest.Manager)
	createService(t, sw, "web")
	nightly := createService(t, sw, "nightly", func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{"shoal.schedule": "@daily"}
		s.Mode.ReplicatedJob = &swarm.ReplicatedJob{}
	})
	if err := sw.RecordRun("nightly"); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name, method, path string
		status             int
		want               string
	}{
		{"all", "GET", "/shoal/v1/schedules", 200, `"ServiceName":"nightly"`},
		{"one", "GET", "/shoal/v1/services/nightly/schedule", 200, `"Next":"2023-11-14T23:13:20Z"`},
		{"one that has none", "GET", "/shoal/v1/services/web/schedule", 400, "service web has no schedule"},
		{"one that is not there", "GET", "/shoal/v1/services/nope/schedule", 404, "service nope not found"},
		{"run", "POST", "/shoal/v1/services/nightly/run", 200, `{"Run":2}`},
		{"run what is not there", "POST", "/shoal/v1/services/nope/run", 404, "service nope not found"},
		{"inspect shows it", "GET", "/services/nightly", 200, `"Schedule":{"ServiceID":"` + nightly},
	} {
		w := request(t, h, c.method, c.path, "", "")
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}
	}

	if w := request(t, h, "GET", "/services/web", "", ""); strings.Contains(w.Body.String(), "Schedule") {
		t.Errorf("a service without: %s", w.Body)
	}
}

func TestAutoscale(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Manager)
	h := swarmHandler(sw)
	createService(t, sw, "other")
	web := createService(t, sw, "web", func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{"shoal.autoscale.max": "5", "shoal.autoscale.cpu": "50"}
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{NanoCPUs: 1e9}}
	})
	for _, c := range []struct {
		name, path string
		status     int
		want       string
	}{
		{"one", "/shoal/v1/services/web/autoscale", 200, `"Why":"cpu 50% of 50%: 3 wanted"`},
		{"its decisions", "/shoal/v1/services/web/autoscale", 200,
			`"From":1,"To":3,"Reason":"cpu 150% of 50%: 3 wanted"`},
		{"one by hand", "/shoal/v1/services/other/autoscale", 400,
			"service other is scaled by hand (it has no label shoal.autoscale.max)"},
		{"one that is not there", "/shoal/v1/services/nope/autoscale", 404, "service nope not found"},
		{"inspect shows it", "/services/web", 200, `"Autoscale":{"ServiceID":"` + web},
	} {
		if w := request(t, h, "GET", c.path, "", ""); w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}
	}

	w := request(t, httpapi.New(httpapi.Config{}), "GET", "/shoal/v1/services/web/autoscale", "", "")
	if w.Code != 501 {
		t.Errorf("without a backend: %d", w.Code)
	}
}
