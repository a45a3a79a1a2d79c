package httpapi_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
)

func TestExplain(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Outside)
	h := swarmHandler(sw)
	explain := func(name string) (int, string) {
		w := request(t, h, http.MethodGet, "/shoal/v1/services/"+name+"/explain", "", "")
		return w.Code, w.Body.String()
	}
	if code, body := explain("web"); code != 503 || !strings.Contains(body, "not a swarm manager") {
		t.Errorf("on a node in no swarm: %d %s", code, body)
	}

	sw.Become(apitest.Manager)
	if code, body := explain("web"); code != 404 || !strings.Contains(body, "service web not found") {
		t.Errorf("no service: %d %s", code, body)
	}

	request(t, h, http.MethodPost, "/services/create", "application/json",
		`{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"hello:1"}}}`)
	code, body := explain("web")
	var got cluster.Explanation
	err := json.Unmarshal([]byte(body), &got)
	if err != nil || code != 200 || got.ServiceName != "web" || len(got.Nodes) != 2 ||
		got.Nodes[1].Filter != "resources" {
		t.Errorf("%d %v %s", code, err, body)
	}

	w := request(t, httpapi.New(httpapi.Config{}), http.MethodGet, "/shoal/v1/services/web/explain", "", "")
	if w.Code != 501 {
		t.Errorf("without a backend: %d", w.Code)
	}
}

func TestRebalance(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Manager)
	h := swarmHandler(sw)
	for name, mode := range map[string]string{"web": `{"Replicated":{}}`, "everywhere": `{"Global":{}}`} {
		request(t, h, http.MethodPost, "/services/create", "application/json",
			`{"Name":"`+name+`","Mode":`+mode+`,"TaskTemplate":{"ContainerSpec":{"Image":"hello:1"}}}`)
	}

	for name, want := range map[string]struct {
		code int
		text string
	}{
		"web":        {200, ""},
		"everywhere": {400, "rebalance can only be used with replicated mode"},
		"nothing":    {404, "service nothing not found"},
	} {
		w := request(t, h, http.MethodPost, "/shoal/v1/services/"+name+"/rebalance", "", "")
		if w.Code != want.code || !strings.Contains(w.Body.String(), want.text) {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
	}

	if web, _ := sw.Store.Snapshot().ServiceByName("web"); !web.Rebalancing {
		t.Error("nothing was asked for")
	}
}
