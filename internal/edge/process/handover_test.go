package process

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/sleep"
)

func TestAnUpgradeServesTheRequestsThatWaitForAStackToWake(t *testing.T) {
	task := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer task.Close()

	addr := netip.MustParseAddrPort(task.Listener.Addr().String())
	upstream := httproute.Upstream{Services: []string{"web"}, Port: addr.Port(), Scheme: "http"}
	newConfig := func(nap uint64, backends ...netip.Addr) *httproute.Config {
		return &httproute.Config{
			Routes:   []httproute.Route{{Rule: "Path(`/`)", HTTP: true, Upstream: upstream}},
			Services: map[string]httproute.Service{"web": {ID: "id", Sleep: sleep.Route{Nap: nap, Patience: time.Minute}}},
			Backends: map[string][]netip.Addr{"web": backends},
		}
	}

	old := superviseAt(t, "127.0.0.1:0")
	old.Apply(newConfig(1))
	plain, _ := edgeURLs(old)

	status := make(chan string, 1)
	go func() {
		resp, err := newClient(plain).Get(plain)
		if err != nil {
			status <- err.Error()
			return
		}
		resp.Body.Close()
		status <- resp.Status
	}()
	for !old.Traffic()["id"].IsAwaited {
		<-old.TrafficNews()
	}

	upgraded := NewSupervisor(copyProgram(t, old.program), old.control, quiet)
	upgraded.Apply(newConfig(1))
	upgraded.Apply(newConfig(0, addr.Addr()))

	if got := <-status; got != "200 OK" {
		t.Errorf("the request got %s", got)
	}
	if edge := must(upgraded.call(request{Op: opSync})); edge.Program != must(identifyProgram(upgraded.program)) {
		t.Error("the edge was not replaced after the stack had woken")
	}
}

func copyProgram(t *testing.T, program string) string {
	source := must(os.Open(program))
	defer source.Close()

	target := must(os.OpenFile(filepath.Join(t.TempDir(), "shoal-edge"), os.O_CREATE|os.O_WRONLY, 0o755))
	defer target.Close()

	must(io.Copy(target, source))
	return target.Name()
}

func TestHandoverDelay(t *testing.T) {
	asleep := httproute.Service{ID: "id", Sleep: sleep.Route{Nap: 1}}
	for name, c := range map[string]struct {
		service httproute.Service
		traffic map[string]sleep.Traffic
		want    bool
	}{
		"awake":              {httproute.Service{ID: "id"}, nil, false},
		"asleep":             {asleep, map[string]sleep.Traffic{"id": {Nap: 1}}, false},
		"asleep and awaited": {asleep, map[string]sleep.Traffic{"id": {Nap: 1, IsAwaited: true}}, true},
		"asleep, unreported": {asleep, nil, true},
		"being replaced":     {httproute.Service{ID: "id", Gap: gap.Gap{Start: 1, Length: time.Minute}}, nil, true},
	} {
		config := &httproute.Config{Services: map[string]httproute.Service{"web": c.service}}
		start := time.Unix(1, 0)

		var delay handoverDelay
		if got := delay.holds(config, c.traffic, start); got != c.want {
			t.Errorf("%s: holds = %t, want %t", name, got, c.want)
		}
		if delay.holds(config, c.traffic, start.Add(maxHandoverDelay)) {
			t.Errorf("%s: the delay has no end", name)
		}
	}
}
