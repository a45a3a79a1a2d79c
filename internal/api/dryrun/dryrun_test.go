package dryrun

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

type noRegistry struct{ control.Registries }

func (noRegistry) Distribution(context.Context, string, *registry.AuthConfig) (*registry.DistributionInspect, error) {
	return nil, io.ErrUnexpectedEOF
}

// newManager returns the dry runs, API handler and store of a test manager.
func newManager(t *testing.T) (*Runs, http.Handler, *store.Store) {
	t.Helper()
	s := store.New()
	store.NewLocal(s)
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		sw := &cluster.Swarm{Level: cluster.Level}
		sw.ID = "swarmid"
		tx.Write(store.Create(sw))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	ctl := control.New(noRegistry{})
	ctl.Activate(&control.Manager{
		NodeID:      "n1",
		Store:       s,
		ReadBarrier: func(context.Context) error { return nil },
		Leader:      func() string { return "n1" },
		CheckDemote: func(string) error { return nil },
	})
	r := New(Config{Control: ctl, Host: func() []network.Inspect { return nil }})
	return r, r.Wrap(httpapi.New(httpapi.Config{Control: ctl, DryRuns: r})), s
}

func request(t *testing.T, h http.Handler, id, method, path, body string) (int, string) {
	t.Helper()
	req := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	if id != "" {
		req.Header.Set(shoalapi.HeaderDryRun, id)
	}

	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	return w.Code, w.Body.String()
}

func openRun(t *testing.T, r *Runs) string {
	t.Helper()
	id, err := r.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return id
}

const webSpec = `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"hello:1"}}}`

// Changes in a dry run are visible neither in the swarm nor in other dry runs.
func TestCopies(t *testing.T) {
	r, h, s := newManager(t)
	a, b := openRun(t, r), openRun(t, r)
	index := s.Index()
	if code, out := request(t, h, a, "POST", "/v1.52/services/create", webSpec); code != http.StatusCreated {
		t.Fatal(code, out)
	}

	code, out := request(t, h, a, "GET", "/v1.52/services", "")
	if code != http.StatusOK || !strings.Contains(out, `"web"`) {
		t.Errorf("the change is missing from the dry run: %d %s", code, out)
	}

	for _, other := range []string{b, ""} {
		code, out := request(t, h, other, "GET", "/services", "")
		if code != http.StatusOK || strings.TrimSpace(out) != "[]" {
			t.Errorf("the change is visible outside its dry run: %d %s", code, out)
		}
	}

	if s.Index() != index {
		t.Error("the swarm was written to")
	}

	changes, err := r.Changes(t.Context(), a)
	if err != nil || len(changes) != 1 || changes[0].Kind != "service" || changes[0].Action != "create" ||
		changes[0].Tasks.Started != 1 {
		t.Errorf("%+v, %v", changes, err)
	}

	r.End(t.Context(), a)
	if code, out := request(t, h, a, "GET", "/services", ""); code != http.StatusNotFound {
		t.Errorf("a discarded dry run responds with %d %s", code, out)
	}
}

// A dry run rejects what the swarm would reject, and any change outside the swarm's records.
func TestRefusals(t *testing.T) {
	r, h, _ := newManager(t)
	if code, out := request(t, h, "", "POST", "/services/create", webSpec); code != http.StatusCreated {
		t.Fatal(code, out)
	}

	id := openRun(t, r)
	for _, c := range []struct {
		method, path, body string
		code               int
		want               string
	}{
		{"POST", "/services/create", webSpec, http.StatusConflict, "name conflicts with an existing object"},
		{"DELETE", "/services/nothing", "", http.StatusNotFound, "service nothing not found"},
		{"POST", "/containers/create", "{}", http.StatusNotImplemented, "POST /containers/create cannot be previewed"},
		{"POST", "/swarm/unlock", "", http.StatusNotImplemented, "cannot be previewed"},
		{"POST", "/v1.50/volumes/prune", "", http.StatusNotImplemented, "POST /volumes/prune cannot be previewed"},
		{"POST", "/shoal/v1/of-a-later-version", "", http.StatusNotImplemented, "cannot be previewed"},
		{"POST", "/networks/create", `{"Name":"x","Driver":"bridge"}`, http.StatusNotImplemented,
			"changes to a host's own networks cannot be previewed"},
		{"GET", "/_ping", "", http.StatusOK, "OK"},
	} {
		if code, out := request(t, h, id, c.method, c.path, c.body); code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("%s %s: %d %s, want %d %s", c.method, c.path, code, out, c.code, c.want)
		}
	}

	if changes, err := r.Changes(t.Context(), id); err != nil || len(changes) != 0 {
		t.Errorf("refused requests changed %+v, %v", changes, err)
	}
}

// Only a manager can open a dry run.
func TestNoManager(t *testing.T) {
	ctl := control.New(noRegistry{})
	r := New(Config{Control: ctl})
	if _, err := r.Open(t.Context()); err == nil || err.Error() != control.NotInSwarm {
		t.Errorf("%v", err)
	}
}

// Dry runs are limited in number and expire when idle.
func TestBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, h, _ := newManager(t)
		first := openRun(t, r)
		for range maxRuns - 1 {
			openRun(t, r)
		}

		if _, err := r.Open(t.Context()); err == nil || !strings.Contains(err.Error(), "16 dry runs are under way") {
			t.Errorf("opening a dry run beyond the limit: %v", err)
		}

		time.Sleep(idleTimeout)
		if code, _ := request(t, h, first, "GET", "/services", ""); code != http.StatusOK {
			t.Errorf("after %s: %d", idleTimeout, code)
		}

		time.Sleep(time.Second)
		openRun(t, r)
		if len(r.runs) != 2 {
			t.Errorf("%d dry runs are kept, want the recently used one and the new one", len(r.runs))
		}
	})
}

func TestFields(t *testing.T) {
	two, three := uint64(2), uint64(3)
	spec := func(n *uint64, env []string, args []string, ports ...swarm.PortConfig) swarm.ServiceSpec {
		s := swarm.ServiceSpec{
			Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: n}},
			EndpointSpec: &swarm.EndpointSpec{Ports: ports},
		}
		s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Env: env, Args: args}
		return s
	}
	port := func(target, published uint32) swarm.PortConfig {
		return swarm.PortConfig{Protocol: "tcp", TargetPort: target, PublishedPort: published}
	}
	for name, c := range map[string]struct {
		from, to any
		want     []shoalapi.DryRunField
	}{
		"equal": {spec(&two, []string{"A=1"}, nil), spec(&two, []string{"A=1"}, []string{}), nil},
		"a number": {spec(&two, nil, nil), spec(&three, nil, nil),
			[]shoalapi.DryRunField{{Path: "Mode.Replicated.Replicas", From: "2", To: "3"}}},
		"order of variables": {spec(&two, []string{"A=1", "B=2"}, nil), spec(&two, []string{"B=2", "A=1"}, nil), nil},
		"a variable": {spec(&two, []string{"A=1", "B=2"}, nil), spec(&two, []string{"A=", "B=2"}, nil),
			[]shoalapi.DryRunField{{Path: "TaskTemplate.ContainerSpec.Env[A]", From: "1", To: `""`}}},
		"order of arguments": {spec(&two, nil, []string{"a", "b"}),
			spec(&two, nil, []string{"b", "a"}), []shoalapi.DryRunField{
				{Path: "TaskTemplate.ContainerSpec.Args[0]", From: "a", To: "b"},
				{Path: "TaskTemplate.ContainerSpec.Args[1]", From: "b", To: "a"}}},
		"a port before another": {spec(&two, nil, nil, port(80, 8080)),
			spec(&two, nil, nil, port(443, 8443), port(80, 8080)), []shoalapi.DryRunField{
				{Path: "EndpointSpec.Ports[443/tcp].Protocol", To: "tcp"},
				{Path: "EndpointSpec.Ports[443/tcp].PublishedPort", To: "8443"},
				{Path: "EndpointSpec.Ports[443/tcp].TargetPort", To: "443"}}},
		"a port twice": {spec(&two, nil, nil, port(80, 8080)),
			spec(&two, nil, nil, port(80, 8080), port(80, 8081)), []shoalapi.DryRunField{
				{Path: "EndpointSpec.Ports[80/tcp#2].Protocol", To: "tcp"},
				{Path: "EndpointSpec.Ports[80/tcp#2].PublishedPort", To: "8081"},
				{Path: "EndpointSpec.Ports[80/tcp#2].TargetPort", To: "80"}}},
		"nothing before": {nil, map[string]any{"A": true, "B": "", "C": nil},
			[]shoalapi.DryRunField{{Path: "A", To: "true"}}},
	} {
		got, err := diffFields(c.from, c.to)
		if err != nil {
			t.Fatal(err)
		}

		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}
