package acme

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/rfc2136"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/lab/authority"
	"shoal.dev/shoal/lab/nameserver"
)

// newZoneWorld returns a world whose authority asks bind9, where no site has an address.
func newZoneWorld(t *testing.T, labels map[string]string) (*world, dnszone.Provider) {
	server := nameserver.StartOnLoopback(t, zonetest.Zone)
	provider := must(rfc2136.New(zonetest.Zone, server.String(), []byte(nameserver.Key)))

	w := newWorldWith(t, true, authority.Options{Zone: zonetest.Zone, ZoneServer: server})
	w.dnsPort = fmt.Sprint(server.Port())
	w.settleTime = time.Millisecond
	w.OpenZone = func(cluster.DNSZoneSpec) (dnszone.Provider, error) { return provider, nil }
	w.addZone()
	w.setLabels(labels)
	return w, provider
}

func (w *world) addZone() {
	w.write(store.Create(&cluster.DNSZone{ID: zonetest.Zone, Spec: cluster.DNSZoneSpec{Name: zonetest.Zone}}))
}

func (w *world) setLabels(labels map[string]string) {
	web, _ := store.Get[*cluster.Service](w.Store.Snapshot(), "web")
	web = new(*web)
	web.Spec.Labels = labels
	w.write(store.PutSpec(web))
}

func TestOrdersByDNS(t *testing.T) {
	w, provider := newZoneWorld(t, map[string]string{"shoal.http": "*.example.test,example.test,locked.example.test"})
	shared := dnszone.Key{Name: "_acme-challenge.example.test", Type: dnszone.TXT}
	zonetest.Write(t, provider, shared, "of another site")
	w.lead()

	w.waitForHost("example.test", (*cluster.Certificate).Issued)
	w.waitForHost("locked.example.test", hasProblem("_acme-challenge.locked.example.test TXT: allow that for key"))
	wildcard := w.waitForHost("*.example.test", (*cluster.Certificate).Issued)
	if err := must(leafOf(wildcard.Pair)).VerifyHostname("any.example.test"); err != nil {
		t.Error(err)
	}
	if left := zonetest.Read(t, provider, shared).Values; !slices.Equal(left, []string{"of another site"}) {
		t.Errorf("the zone has %q", left)
	}
}

func TestAChallengeFollowsItsCNAME(t *testing.T) {
	const host = "*.aliased.example.test"
	w, _ := newZoneWorld(t, map[string]string{"shoal.http": host})

	// The swarm has only the zone of the CNAME's target. The test's one server serves that as part of its own.
	w.write(store.Delete(w.Store.Snapshot().DNSZoneOf(host)))
	w.write(store.Create(&cluster.DNSZone{ID: "acme.example.test", Spec: cluster.DNSZoneSpec{Name: zonetest.Zone}}))

	w.lead()
	w.waitForHost(host, (*cluster.Certificate).Issued)
}

func TestANameServerWithoutTheChallengeLags(t *testing.T) {
	w, _ := newZoneWorld(t, nil)
	s := newIssuer(w.Config, w.Store.Snapshot().Edge()).findDNSSolver(t.Context(), w.Store.Snapshot(), site)
	challenge := acme.Challenge{Identifier: acme.Identifier{Value: site}, KeyAuthorization: "key"}

	if _, lagging := s.askNameServers(t.Context(), challenge); lagging != "ns.example.test." {
		t.Errorf("%q lags", lagging)
	}

	err := s.Present(t.Context(), challenge)
	if current, lagging := s.askNameServers(t.Context(), challenge); current != 1 || err != nil {
		t.Errorf("%d have it, %q lags: %v", current, lagging, err)
	}
}

func TestChooseSolvers(t *testing.T) {
	w := newWorld(t, true)
	w.Applied("n")
	want := func(host string, challenges ...string) {
		t.Helper()
		solvers, err := newIssuer(w.Config, w.Store.Snapshot().Edge()).chooseSolvers(t.Context(), host)
		if got := slices.Sorted(maps.Keys(solvers)); !slices.Equal(got, challenges) || (err != nil) != (got == nil) {
			t.Errorf("%s: %q, %v", host, got, err)
		}
	}

	w.setLabels(map[string]string{"shoal.dns": site})
	want(site, "http-01")
	want("*.example.test")

	w.addZone()
	want(site, "dns-01")
	want("*.example.test", "dns-01")
	want("only-here.example.test", "http-01")
}

func TestAWildcardReplacesTheCertificatesThatItCovers(t *testing.T) {
	const router = "traefik.http.routers.r."
	for name, labels := range map[string]map[string]string{
		"in DNS":        {"shoal.http": site, "shoal.dns": "*.example.test"},
		"in the router": {router + "rule": "Host(`" + site + "`)", router + "tls.domains[0].main": "*.example.test"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, true)
			w.addZone()
			w.setLabels(labels)

			for _, issued := range []string{site, "*.example.test"} {
				w.write(store.Create(&cluster.Certificate{ID: issued, Pair: httproute.KeyPair{Chain: "chain"}}))
				snap := w.Store.Snapshot()
				table := routes.Build(snap)
				served := slices.Collect(maps.Keys(table.Config(snap, routes.Backends{}).Certificates))
				if !slices.Equal(served, []string{issued}) || table.CertificateHosts()[site] {
					t.Errorf("serves %q, orders %v", served, table.CertificateHosts())
				}
			}
		})
	}
}

// silentZone is a DNS server that a partition has cut off.
type silentZone struct{ dnszone.Provider }

func (silentZone) Read(ctx context.Context, _ []dnszone.Key) ([]dnszone.Set, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestASilentZoneDoesNotHoldUpALeaderThatStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		is := &issuer{Config: Config{
			OpenZone: func(cluster.DNSZoneSpec) (dnszone.Provider, error) { return silentZone{}, nil },
			Log:      slog.New(slog.DiscardHandler),
		}}
		term, end := context.WithCancel(t.Context())
		end()

		start := time.Now()
		err := (&dnsSolver{issuer: is}).CleanUp(term, acme.Challenge{})
		if took := time.Since(start); err != nil || took != cleanUpGrace {
			t.Errorf("got %v after %s, want nil after %s", err, took, cleanUpGrace)
		}
	})
}

func TestAChallengeIsGivenTimeToSettle(t *testing.T) {
	w, _ := newZoneWorld(t, nil)
	w.settleTime = time.Hour
	s := newIssuer(w.Config, w.Store.Snapshot().Edge()).findDNSSolver(t.Context(), w.Store.Snapshot(), site)
	challenge := acme.Challenge{KeyAuthorization: "key"}
	if err := s.Present(t.Context(), challenge); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := s.Wait(ctx, challenge); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the wait to go on although the server has the challenge", err)
	}
}

// slowZone has each change everywhere after a delay.
type slowZone struct {
	zonetest.Memory
	delay    time.Duration
	inSyncAt time.Time
}

func (z *slowZone) ApplyTracked(ctx context.Context, changes []dnszone.Change) (string, error) {
	z.inSyncAt = time.Now().Add(z.delay)
	return "C1", z.Apply(ctx, changes)
}

func (z *slowZone) InSync(_ context.Context, id string) (bool, error) {
	return id == "C1" && !time.Now().Before(z.inSyncAt), nil
}

func TestAChallengeWaitsUntilItsZoneIsInSync(t *testing.T) {
	for delay, want := range map[time.Duration]string{
		time.Minute: "1m0s <nil>",
		time.Hour:   "3m0s the provider still reports the record _acme-challenge.a.test as pending after 3m0s",
	} {
		synctest.Test(t, func(t *testing.T) {
			open := func(cluster.DNSZoneSpec) (dnszone.Provider, error) { return &slowZone{delay: delay}, nil }
			s := &dnsSolver{issuer: &issuer{Config: Config{OpenZone: open}}, record: "_acme-challenge.a.test"}
			if err := s.Present(t.Context(), acme.Challenge{}); err != nil {
				t.Fatal(err)
			}

			start := time.Now()
			err := s.Wait(t.Context(), acme.Challenge{})
			if got := fmt.Sprint(time.Since(start), err); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}
