package site

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
)

const (
	www        = "www.example.test"
	parisAddr  = "192.0.2.1"
	berlinAddr = "192.0.2.2"
	testTTL    = time.Minute
	// soon is enough for a site to notice a change of its own records.
	soon = 2 * pollInterval
)

// world holds two sites that serve www from one zone, in virtual time.
type world struct {
	*testing.T
	zone   zonetest.Memory
	paris  *testSite
	berlin *testSite
}

func simulate(t *testing.T, name string, scenario func(*world)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := &world{T: t}
			w.paris = w.newSite("paris", parisAddr)
			w.berlin = w.newSite("berlin", berlinAddr)
			w.wantAddrs(soon, parisAddr, berlinAddr)
			scenario(w)
		})
	})
}

func (w *world) lookup(name string) (leases, addrs []string) {
	sets, _ := w.zone.Read(w.Context(), keysOf(name))
	return sets[0].Values, append(sets[1].Values, sets[2].Values...)
}

// wantAddrs checks that www has exactly these addresses after a delay, and for the next three TTLs.
func (w *world) wantAddrs(delay time.Duration, want ...string) {
	w.Helper()
	time.Sleep(delay)
	for range 3 * testTTL / time.Second {
		synctest.Wait()
		if leases, got := w.lookup(www); !slices.Equal(got, want) {
			w.Fatalf("%q, want %q; leases: %q", got, want, leases)
		}
		time.Sleep(time.Second)
	}
}

// testSite is a swarm with one node and one task. It is also that swarm's path to the zone.
type testSite struct {
	Publisher
	world *world
	stop  func()

	cut      atomic.Bool // requests hang
	readOnly atomic.Bool
	writes   atomic.Int64
}

func (w *world) newSite(name, addr string) *testSite {
	s := &testSite{world: w, Publisher: Publisher{Store: store.New(), Log: slog.New(slog.DiscardHandler)}}
	s.Store.SetProposer(store.NewLocal(s.Store))
	s.Route53 = func(_, _ string) dnszone.Provider { return s }

	node := swarm.Node{ID: "node", Spec: swarm.NodeSpec{Role: swarm.NodeRoleManager}}
	node.Status.Addr = addr
	task := swarm.Task{ID: "task", ServiceID: "web", NodeID: "node"}
	task.DesiredState = swarm.TaskStateRunning
	sw := &cluster.Swarm{Level: cluster.Level}
	sw.ID = cluster.NewID()
	spec := cluster.DNSZoneSpec{Name: zonetest.Zone, Site: name, TTL: testTTL}
	spec.Provider = cluster.ProviderRoute53

	for _, o := range []cluster.Object{
		sw, &cluster.Node{Node: node}, &cluster.Task{Task: task},
		&cluster.Service{Service: swarm.Service{ID: "web"}}, &cluster.DNSZone{ID: spec.Name, Spec: spec},
	} {
		s.write(store.Create(o))
	}

	s.setNames(www)
	s.setTask(swarm.TaskStateRunning)
	s.lead()
	return s
}

func (s *testSite) lead() {
	ctx, cancel := context.WithCancel(s.world.Context())
	var wg sync.WaitGroup
	wg.Go(func() { s.Run(ctx) })
	s.stop = func() { cancel(); wg.Wait() }
	s.world.Cleanup(s.stop)
}

// Read refuses names with "delegated".
func (s *testSite) Read(ctx context.Context, keys []dnszone.Key) ([]dnszone.Set, error) {
	if s.cut.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if slices.ContainsFunc(keys, func(k dnszone.Key) bool { return strings.Contains(k.Name, "delegated") }) {
		return nil, errors.New("not served")
	}
	return s.world.zone.Read(ctx, keys)
}

// Apply refuses names with "locked", and drops changes to names with "ignored".
func (s *testSite) Apply(ctx context.Context, changes []dnszone.Change) error {
	s.writes.Add(1)
	has := func(word string) func(dnszone.Change) bool {
		return func(c dnszone.Change) bool { return strings.Contains(c.New.Name, word) }
	}
	if s.readOnly.Load() || slices.ContainsFunc(changes, has("locked")) {
		return errors.New("refused")
	}
	return s.world.zone.Apply(ctx, slices.DeleteFunc(changes, has("ignored")))
}

func (s *testSite) write(c store.Change) {
	if _, err := s.Store.Update(s.world.Context(), func(tx *store.Tx) error { tx.Write(c); return nil }); err != nil {
		s.world.Fatal(err)
	}
}

// edit changes the site's only record of a kind.
func edit[T cluster.Object](s *testSite, change func(T)) {
	synctest.Wait()
	for record := range store.List[T](s.Store.Snapshot()) {
		record = record.Clone().(T)
		change(record)
		s.write(store.PutBoth(record))
	}
}

func (s *testSite) setNames(list string) {
	edit(s, func(svc *cluster.Service) { svc.Spec.Labels = map[string]string{"shoal.dns": list} })
}

func (s *testSite) setTask(state swarm.TaskState) {
	edit(s, func(t *cluster.Task) { t.Status.State = state })
}

func (s *testSite) setAddrs(addrs ...string) {
	edit(s, func(z *cluster.DNSZone) { z.Spec.Addresses = addrs })
}

// wantStatus checks the start of a name's description, as "SITE STATE, ... PROBLEM".
func (s *testSite) wantStatus(name, want string) {
	s.world.Helper()
	got := "unlisted"
	for _, n := range s.DescribeNames(s.Store.Snapshot()) {
		if n.Name == name {
			got = n.Problem
			for _, site := range slices.Backward(n.Sites) {
				got = site.Site + " " + site.State + ", " + got
			}
		}
	}

	if !strings.HasPrefix(got, want) {
		s.world.Errorf("%s: %q, want %q", name, got, want)
	}
}
