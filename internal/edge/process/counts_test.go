package process

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func TestCountsOutliveTheEdge(t *testing.T) {
	arrived, release := make(chan struct{}), make(chan struct{})
	task := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			close(arrived)
			<-release
		}
	}))
	defer task.Close()

	addr := netip.MustParseAddrPort(task.Listener.Addr().String())
	upstream := httproute.Upstream{Services: []string{"web"}, Port: addr.Port(), Scheme: "http"}
	config := &httproute.Config{
		Routes:   []httproute.Route{{Rule: "PathPrefix(`/`)", HTTP: true, Upstream: upstream}},
		Backends: map[string][]netip.Addr{"web": {addr.Addr()}},
		Services: map[string]httproute.Service{"web": {ID: "s"}},
	}

	s := superviseAt(t, "127.0.0.1:0")
	s.Apply(config)
	get := func(url string) { must(newClient(url).Get(url)).Body.Close() }
	want := func(when string, n uint64) {
		t.Helper()
		got := s.Counts(t.Context())
		for deadline := time.Now().Add(time.Minute); got == nil && time.Now().Before(deadline); {
			s.sync()
			got = s.Counts(t.Context())
		}
		if got == nil || len(got.Tallies) != 1 || got.Tallies[0].Total() != n {
			t.Fatalf("%s: got %+v, want %d requests", when, got, n)
		}
	}

	plain, _ := edgeURLs(s)
	get(plain)
	conn := must(dialControl(s.control))
	must(0, s.killPeer(conn))
	_, _ = conn.Read(make([]byte, 1)) // until it has died
	conn.Close()
	want("after a crash", 1)

	plain, _ = edgeURLs(s)
	done := make(chan struct{})
	go func() {
		defer close(done)
		get(plain + "/slow")
	}()
	<-arrived
	must(0, s.startEdge(config))
	get(plain)
	close(release)
	<-done
	want("after a handover", 3)

	s.Apply(nil)
	if _, err := os.Stat(CountsPath(s.control)); err == nil || s.Counts(t.Context()) != nil {
		t.Error("a stopped edge still has counts")
	}
	s.Apply(config) // for the cleanup, which stops it
}
