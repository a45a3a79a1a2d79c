package control_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/edge/proxy"
	"shoal.dev/shoal/internal/edge/routes"
)

// lockedSwarm has a number of stacks, each with the open site siteN.test.
type lockedSwarm struct {
	b       *testing.B
	control *control.Control
	records *store.Store
}

// newLockedSwarm also stores a lock for /admin of each host lockedN.test, unless locked is "". With "site" they block.
func newLockedSwarm(b *testing.B, sites int, locked string, port uint16) lockedSwarm {
	s := lockedSwarm{b: b}
	s.control, s.records = controltest.New(b, fakeRegistry{})
	if _, err := s.records.Update(b.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(&cluster.Edge{Enabled: true}))
		return nil
	}); err != nil {
		b.Fatal(err)
	}

	for i := range sites {
		stack := fmt.Sprint("stack", i)
		s.create(stack, "web", map[string]string{"shoal.http": fmt.Sprintf("site%d.test=%d", i, port)})
		if locked != "" {
			s.remove(s.create(stack, "admin", describeGuardedRoute(stack, fmt.Sprint(locked, i, ".test"))))
		}
	}
	if got := s.records.Snapshot().Count(cluster.KindLocks); locked != "" && got != sites {
		b.Fatalf("got %d stored locks, want %d", got, sites)
	}
	return s
}

func describeGuardedRoute(name, host string) map[string]string {
	return map[string]string{
		"traefik.http.routers." + name + ".rule":                        "Host(`" + host + "`) && PathPrefix(`/admin`)",
		"traefik.http.routers." + name + ".tls":                         "true",
		"traefik.http.routers." + name + ".middlewares":                 name,
		"traefik.http.middlewares." + name + ".ipallowlist.sourcerange": "10.0.0.0/8",
	}
}

func (s lockedSwarm) create(stack, name string, labels map[string]string) (id string) {
	service := spec(stack+"_"+name, 1)
	service.Annotations = swarm.Annotations{Name: service.Name, Labels: labels}
	labels[cluster.LabelStack] = stack

	created, err := s.control.CreateService(s.b.Context(), service, control.UpdateOptions{})
	if err != nil {
		s.b.Fatal(err)
	}
	return created.ID
}

func (s lockedSwarm) remove(id string) {
	if err := s.control.RemoveService(s.b.Context(), id); err != nil {
		s.b.Fatal(err)
	}
}

// compareInTurns runs the cases in turns, so that a busy machine slows all alike. It reports the median time of each,
// its ratio to that of the first, and the allocations.
func compareInTurns(b *testing.B, names []string, cases ...func() time.Duration) {
	times := make([][]time.Duration, len(cases))
	for turn := 0; b.Loop(); turn++ {
		for i := range cases {
			i = (i + turn) % len(cases)
			times[i] = append(times[i], cases[i]())
		}
	}

	median := func(i int) float64 { return float64(slices.Sorted(slices.Values(times[i]))[len(times[i])/2]) }
	b.ReportMetric(0, "ns/op")
	for i, name := range names {
		b.ReportMetric(median(i), name+"-ns")
		b.ReportMetric(testing.AllocsPerRun(200, func() { cases[i]() }), name+"-allocs")
		if i > 0 {
			b.ReportMetric(median(i)/median(0), name+"-ratio")
		}
	}
}

// BenchmarkRequestAmongLocks sends requests to 1,000 open sites without locks, with 1,000 locks of other hosts, and
// with a lock that blocks a path of each. A forwarded request goes to a task on loopback. A redirected one is only
// routed. Neither includes the client's connection, which would hide more of a difference.
func BenchmarkRequestAmongLocks(b *testing.B) {
	const sites = 1000
	task := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer task.Close()
	address := netip.MustParseAddrPort(task.Listener.Addr().String())

	var edges []*proxy.Proxy
	for _, locked := range []string{"", "other", "site"} {
		snap := newLockedSwarm(b, sites, locked, address.Port()).records.Snapshot()
		config := routes.Build(snap).Config(snap, routes.Backends{})
		for i := range sites {
			config.Backends[fmt.Sprintf("stack%d_web", i)] = []netip.Addr{address.Addr()}
		}

		edge := proxy.New(slog.New(slog.DiscardHandler))
		if err := edge.Configure(config); err != nil {
			b.Fatal(err)
		}
		edges = append(edges, edge)
	}

	send := func(b *testing.B, edge *proxy.Proxy, url string, want int) time.Duration {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, url, nil)
		start := time.Now()
		edge.ServeHTTP(w, r)
		took := time.Since(start)
		if w.Code != want {
			b.Fatalf("%s: got status %d, want %d", url, w.Code, want)
		}
		return took
	}
	send(b, edges[2], "https://site7.test/admin", http.StatusServiceUnavailable)

	for _, c := range []struct {
		name, scheme string
		status       int
	}{{"forwarded", "https", http.StatusOK}, {"redirected", "http", http.StatusMovedPermanently}} {
		b.Run(c.name, func(b *testing.B) {
			var cases []func() time.Duration
			for _, edge := range edges {
				n := 0
				cases = append(cases, func() time.Duration {
					n++
					return send(b, edge, fmt.Sprintf("%s://site%d.test/page", c.scheme, n%sites), c.status)
				})
			}
			compareInTurns(b, []string{"none", "stored", "blocking"}, cases...)
		})
	}
}

// BenchmarkCreateAmongLocks creates a service with a guarded route among 10 and among 1,000 sites and locks. The
// allocations include its removal.
func BenchmarkCreateAmongLocks(b *testing.B) {
	var cases []func() time.Duration
	for _, sites := range []int{10, 1000} {
		s := newLockedSwarm(b, sites, "site", 80)
		cases = append(cases, func() time.Duration {
			start := time.Now()
			id := s.create("new", "admin", describeGuardedRoute("new", "new.test"))
			took := time.Since(start)
			s.remove(id)
			return took
		})
	}
	compareInTurns(b, []string{"among10", "among1000"}, cases...)
}
