package acme

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/proxy"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/lab/authority"
)

const site = "www.example.test"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// world is a swarm with one site, one edge and an authority, all on loopback.
type world struct {
	Config
	t       *testing.T
	ca      *authority.Authority
	unnamed atomic.Bool // the site is not in DNS
}

func listen(t *testing.T) (net.Listener, int) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { l.Close() })
	return l, l.Addr().(*net.TCPAddr).Port
}

// newWorld returns a world. Unless plainWorks is set, another server has the HTTP port.
func newWorld(t *testing.T, plainWorks bool) *world {
	return newWorldWith(t, plainWorks, authority.Options{})
}

// newWorldWith takes all but the addresses of the authority from o.
func newWorldWith(t *testing.T, plainWorks bool, o authority.Options) *world {
	t.Parallel()
	w := &world{t: t, Config: Config{Store: store.New(), Log: slog.New(slog.DiscardHandler)}}
	w.Store.SetProposer(store.NewLocal(w.Store))

	plain, httpPort := listen(t)
	secure, httpsPort := listen(t)
	if !plainWorks {
		go http.Serve(plain, http.NotFoundHandler())
		plain, _ = listen(t)
	}

	// The edge learns of a challenge only if the issuer waits for it.
	p := proxy.New(w.Log)
	go p.ServeTCP(t.Context(), plain, secure)
	w.httpPort, w.httpsPort = fmt.Sprint(httpPort), fmt.Sprint(httpsPort)
	w.Applied = func(string) uint64 {
		snap := w.Store.Snapshot()
		return must(snap.Index(), p.Configure(routes.Build(snap).Config(snap, routes.Backends{})))
	}

	o.Addr = netip.MustParseAddr("127.0.0.1")
	o.HTTPPort, o.HTTPSPort = httpPort, httpsPort
	o.Resolve = func(string) string { return map[bool]string{false: "127.0.0.1"}[w.unnamed.Load()] }
	w.ca = must(authority.Start(t.Context(), o))

	node := &cluster.Node{Level: cluster.Level}
	node.ID, node.Spec.Role, node.Status.State = "n", swarm.NodeRoleManager, swarm.NodeStateReady
	web := &cluster.Service{}
	web.ID, web.Spec.Name, web.Spec.Labels = "web", "web", map[string]string{"shoal.http": site}
	spec := cluster.EdgeSpec{
		Email:     "ops@example.test",
		CA:        w.ca.Directory,
		CACert:    string(w.ca.Roots),
		DNSServer: w.ca.DNSServer,
	}
	w.write(store.Create(node), store.Create(web),
		store.Create(&cluster.Edge{Enabled: true, Spec: spec, Token: "token"}))
	return w
}

func (w *world) write(changes ...store.Change) {
	must(w.Store.Update(w.t.Context(), func(tx *store.Tx) error {
		for _, c := range changes {
			tx.Write(c)
		}
		return nil
	}))
}

func (w *world) changeSettings(change func(*cluster.EdgeSpec)) {
	e := *w.Store.Snapshot().Edge()
	change(&e.Spec)
	w.write(store.PutSpec(&e))
}

// lead runs a leader until the test ends or stop is called.
func (w *world) lead() (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { Run(ctx, w.Config) })
	w.t.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

func (w *world) waitFor(cond func(*cluster.Certificate) bool) *cluster.Certificate {
	w.t.Helper()
	return w.waitForHost(site, cond)
}

func (w *world) waitForHost(host string, cond func(*cluster.Certificate) bool) *cluster.Certificate {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 2*time.Minute)
	defer cancel()

	for {
		snap := w.Store.Snapshot()
		cert := recordOf(snap, host)
		if cond(cert) {
			return cert
		}
		if w.Store.WaitIndex(ctx, snap.Index()+1) != nil {
			w.t.Fatalf("the record stays %+v", cert)
		}
	}
}

func hasProblem(text string) func(*cluster.Certificate) bool {
	return func(c *cluster.Certificate) bool { return strings.Contains(c.Problem, text) }
}

func TestOrderWaitsForDNS(t *testing.T) {
	w := newWorld(t, true)
	w.unnamed.Store(true)
	w.lead()

	if cert := w.waitFor(hasProblem("not in DNS")); cert.Failures > 0 || w.Store.Snapshot().Edge().AccountKey != nil {
		t.Errorf("the authority was contacted: %+v", cert)
	}

	w.unnamed.Store(false)
	cert := w.waitFor((*cluster.Certificate).Issued)
	left := cert.NotAfter.Sub(cert.RenewAt).Hours() / 24
	if cert.Problem != "" || cert.Challenge != (httproute.Challenge{}) || left < 28 || left > 32 {
		t.Errorf("%+v", cert)
	}
}

// lossyProposer fails the first write of a certificate, and keeps that entry.
type lossyProposer struct {
	store.Proposer
	lost atomic.Pointer[string]
}

func (p *lossyProposer) Propose(ctx context.Context, entry []byte) (*store.Result, error) {
	if text := string(entry); strings.Contains(text, "BEGIN PRIVATE KEY") && p.lost.CompareAndSwap(nil, &text) {
		return nil, errors.New("the disk is full")
	}
	return p.Proposer.Propose(ctx, entry)
}

func TestAFailedWriteCostsNoOrder(t *testing.T) {
	w := newWorld(t, true)
	proposer := &lossyProposer{Proposer: store.NewLocal(w.Store)}
	w.Store.SetProposer(proposer)
	w.lead()

	if cert := w.waitFor((*cluster.Certificate).Issued); !strings.Contains(*proposer.lost.Load(), cert.Pair.Key) {
		t.Error("a second certificate was ordered")
	}
}

func TestOrderWithoutPort80(t *testing.T) {
	w := newWorld(t, false)
	w.lead()
	w.waitFor((*cluster.Certificate).Issued)
}

func TestNoOrderForAnotherServersName(t *testing.T) {
	w := newWorld(t, false)
	w.httpsPort = w.httpPort
	w.lead()
	w.waitFor(hasProblem("another server responds at 127.0.0.1"))
}

func TestNoAdviceToLeaveCloudflaresProxy(t *testing.T) {
	addr := reach.CloudflareSubnets()[0].Addr().Next() // it is only named
	if got := new(issuer).describeStranger(addr).Error(); !strings.Contains(got, "origin certificate") {
		t.Errorf("got %q, want the ways that keep the proxy", got)
	}
}

func TestTheNextLeaderRenewsOnAdvice(t *testing.T) {
	w := newWorld(t, true)
	stop := w.lead()
	old := w.waitFor((*cluster.Certificate).Issued)
	stop()

	const past = `{"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}`
	if err := w.ca.Records.SetARIResponse(must(leafOf(old.Pair)).SerialNumber, past); err != nil {
		t.Fatal(err)
	}

	w.changeSettings(func(s *cluster.EdgeSpec) { s.Email = "new@example.test" })
	w.lead()
	settled := func(c *cluster.Certificate) bool { return c.Pair != old.Pair || c.Failures > 0 }
	if cert := w.waitFor(settled); !cert.Issued() || cert.Failures > 0 {
		t.Errorf("%+v", cert)
	}
}

func TestAFailedRenewalKeepsTheCertificate(t *testing.T) {
	w := newWorld(t, true)
	w.lead()
	old := w.waitFor((*cluster.Certificate).Issued)
	if err := w.ca.Records.AddBlockedDomain(site); err != nil {
		t.Fatal(err)
	}

	w.Store.SetClock(func() time.Time { return time.Now().AddDate(0, 0, 70) })
	w.changeSettings(func(*cluster.EdgeSpec) {}) // instead of waiting for clockInterval
	if cert := w.waitFor(hasProblem("the authority refused")); cert.Pair != old.Pair || cert.RetryAt.IsZero() {
		t.Errorf("%+v", cert)
	}
}

func TestAnUntrustedAuthority(t *testing.T) {
	w := newWorld(t, true)
	w.changeSettings(func(s *cluster.EdgeSpec) { s.CACert = "" })
	w.lead()
	w.waitFor(hasProblem("--ca-cert"))
}

func TestUnusedCertificatesStayUntilTheyExpire(t *testing.T) {
	w := newWorld(t, true)
	valid := &cluster.Certificate{ID: "valid", NotAfter: time.Now().AddDate(1, 0, 0)}
	w.write(store.Create(valid),
		store.Create(&cluster.Certificate{ID: "expired"}), store.Create(&cluster.Certificate{ID: site}))

	newIssuer(w.Config, w.Store.Snapshot().Edge()).deleteUnused(t.Context(), map[string]bool{site: true})
	for id, want := range map[string]bool{"valid": true, "expired": false, site: true} {
		if _, ok := store.Get[*cluster.Certificate](w.Store.Snapshot(), id); ok != want {
			t.Errorf("%s is kept: %v", id, ok)
		}
	}
}

func TestSchedule(t *testing.T) {
	now, cert := time.Now(), &cluster.Certificate{}
	fail := func(want string) {
		recordFailure(cert, errors.New("no"), now)
		if got := nextOrder(cert, "ca").Sub(now); got != must(time.ParseDuration(want)) {
			t.Errorf("failure %d: %s, want %s", cert.Failures, got, want)
		}
	}

	for _, want := range []string{"1m", "10m", "1h", "6h", "24h", "24h"} {
		fail(want)
	}

	cert.Pair.Chain, cert.NotAfter = "chain", now.Add(8*time.Hour)
	fail("2h")

	fresh := &cluster.Certificate{CA: "staging", RenewAt: now.Add(time.Hour)}
	if !nextOrder(fresh, "staging").After(now) || nextOrder(fresh, "production").After(now) {
		t.Error("only a change of the authority should replace a fresh certificate")
	}
}

func TestDNSAdviceNamesThePublicAddress(t *testing.T) {
	for balancer, want := range map[string]string{
		"":         "an A or AAAA record for 203.0.113.9",
		"nlb.test": "a CNAME or alias record for nlb.test",
	} {
		w := &world{t: t, Config: Config{Store: store.New(), Balancer: func() string { return balancer }}}
		w.Store.SetProposer(store.NewLocal(w.Store))
		sw, edge := &cluster.Swarm{}, &cluster.Edge{Enabled: true}
		sw.Spec.Labels = map[string]string{cluster.LabelPublicAddress: "203.0.113.9"}
		w.write(store.Create(sw), store.Create(edge))

		if got := newIssuer(w.Config, edge).describeRecord(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
