package httpapi_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const backupType = "application/vnd.shoal.backup"

func TestHealth(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Outside)
	h := swarmHandler(sw)
	if w := request(t, h, "GET", "/shoal/v1/swarm/health", "", ""); w.Code != 503 || !strings.Contains(errorMessage(t, w), "not a swarm manager") {
		t.Errorf("on a node in no swarm: %d %s", w.Code, w.Body)
	}

	sw.Become(apitest.Manager)
	w := request(t, h, "GET", "/shoal/v1/swarm/health", "", "")
	var got shoalapi.SwarmHealth
	err := json.Unmarshal(w.Body.Bytes(), &got)
	if err != nil || w.Code != 200 || got.Status != shoalapi.StatusOK || len(got.Managers) != 1 ||
		!got.Managers[0].Leader {
		t.Errorf("%d %v: %s", w.Code, err, w.Body)
	}

	if w := request(t, httpapi.New(httpapi.Config{}), "GET", "/shoal/v1/swarm/health", "", ""); w.Code != 501 {
		t.Errorf("without a backend: %d", w.Code)
	}
}

func TestCheckNetworks(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Outside)
	h := swarmHandler(sw)
	for _, c := range []struct {
		name, query string
		state       apitest.State
		status      int
		message     string
	}{
		{"in no swarm", "", apitest.Outside, 503, "This node is not a swarm manager."},
		{"no such network", "?network=gone", apitest.Manager, 404, "network gone not found"},
		{"one", "?network=shop", apitest.Manager, 200, ""},
		{"all", "", apitest.Manager, 200, ""},
	} {
		sw.Become(c.state)
		w := request(t, h, "GET", "/shoal/v1/networks/check"+c.query, "", "")
		if w.Code != c.status || c.message != "" && !strings.HasPrefix(errorMessage(t, w), c.message) {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}

		var got shoalapi.NetworkCheck
		err := json.Unmarshal(w.Body.Bytes(), &got)
		if c.status == 200 && (err != nil || len(got.Networks) != 1 || got.Networks[0].Name != "shop") {
			t.Errorf("%s: %v %s", c.name, err, w.Body)
		}
	}
}

func TestReaddress(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Outside)
	h := swarmHandler(sw)
	for _, c := range []struct {
		name, query string
		state       apitest.State
		status      int
		message     string
	}{
		{"in no swarm", "?advertise=198.51.100.9", apitest.Outside, 503, "This node is not a swarm manager."},
		{"no address", "", apitest.Manager, 400, "that is no address"},
		{"a bad address", "?advertise=a/b", apitest.Manager, 400, "that is no address"},
		{"an address", "?advertise=198.51.100.9:2377", apitest.Manager, 200, ""},
	} {
		sw.Become(c.state)
		w := request(t, h, "POST", "/shoal/v1/swarm/address"+c.query, "", "")
		if w.Code != c.status || c.message != "" && !strings.HasPrefix(errorMessage(t, w), c.message) {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}
	}
}

func TestBackupAndRestore(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Outside)
	h := swarmHandler(sw)
	w := request(t, h, "POST", "/shoal/v1/swarm/backup", "", "")
	if w.Code != 503 || !strings.Contains(errorMessage(t, w), "not a swarm manager") {
		t.Errorf("backup outside a swarm: %d %s", w.Code, w.Body)
	}

	sw.Become(apitest.Manager)
	if w := request(t, h, "GET", "/v1.50/shoal/v1/swarm/backup", "", ""); w.Code != 405 || !strings.Contains(errorMessage(t, w), "use POST") {
		t.Errorf("a backup by GET: %d %s", w.Code, w.Body)
	}

	got := request(t, h, "POST", "/shoal/v1/swarm/backup", "", "")
	if got.Code != 200 || got.Header().Get("Content-Type") != backupType {
		t.Fatalf("a backup: %d %v", got.Code, got.Header())
	}

	for _, c := range []struct {
		name, path, contentType, body string
		state                         apitest.State
		status                        int
		message                       string
	}{
		{"on a node in a swarm", "", backupType, got.Body.String(), apitest.Manager, 503,
			"This node is already part of a swarm."},
		{"no content type", "", "", got.Body.String(), apitest.Outside, 400, "unsupported Content-Type header ()"},
		{"JSON", "", jsonType, "{}", apitest.Outside, 400,
			"unsupported Content-Type header (application/json): must be 'application/vnd.shoal.backup'"},
		{"no backup", "", backupType, "x", apitest.Outside, 400, "not a usable backup"},
		{"a bad address", "?advertise=a/b", backupType, got.Body.String(), apitest.Outside, 400,
			"that is no address"},
		{"a backup", "?advertise=198.51.100.1", backupType, got.Body.String(), apitest.Outside, 200, ""},
	} {
		sw.Become(c.state)
		w := request(t, h, "POST", "/shoal/v1/swarm/restore"+c.path, c.contentType, c.body)
		if w.Code != c.status || c.message != "" && !strings.HasPrefix(errorMessage(t, w), c.message) {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}
	}

	if w := request(t, httpapi.New(httpapi.Config{}), "POST", "/shoal/v1/swarm/backup", "", ""); w.Code != 501 {
		t.Errorf("without a backend: %d", w.Code)
	}

	// A backup that fails midway must abort the connection.
	createService(t, sw, apitest.FaultyService)
	srv := httptest.NewServer(h)
	defer srv.Close()
	resp, err := http.Post(srv.URL+"/shoal/v1/swarm/backup", "", nil)
	if err != nil {
		return // aborted before the headers, which is fine too
	}
	defer resp.Body.Close()

	if _, err := io.ReadAll(resp.Body); err == nil {
		t.Error("a failed backup ended without an error")
	}
}
