package cloudflare

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
	"shoal.dev/shoal/lab/cloudflaretest"
)

const www = "www." + zonetest.Zone

var (
	addrKey  = dnszone.Key{Name: www, Type: dnszone.A}
	leaseKey = dnszone.Key{Name: "_shoal." + www, Type: dnszone.TXT}
)

type fixture struct {
	*cloudflaretest.API
	t     *testing.T
	url   string
	zones Zones
}

func newFixture(t *testing.T, records ...cloudflaretest.Record) *fixture {
	f := &fixture{API: cloudflaretest.New(zonetest.Zone), t: t}
	f.Edit(func(s *cloudflaretest.State) { s.Records = records })

	server := httptest.NewServer(f.API)
	t.Cleanup(server.Close)
	f.url = server.URL + cloudflaretest.Path
	return f
}

func (f *fixture) open() dnszone.Provider {
	p, err := f.zones.Open(zonetest.Zone, f.url, cloudflaretest.Token)
	if err != nil {
		f.t.Fatal(err)
	}
	return p
}

func (f *fixture) state() (state cloudflaretest.State) {
	f.Edit(func(s *cloudflaretest.State) { state = *s })
	return state
}

func (f *fixture) wantRecords(want ...string) {
	f.t.Helper()
	var got []string
	for _, r := range f.state().Records {
		got = append(got, strings.TrimSpace(fmt.Sprintln(r.Content, r.TTL, r.Proxied, r.Comment)))
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("the zone has %q, want %q", got, want)
	}
}

func TestContract(t *testing.T) { zonetest.Run(t, newFixture(t).open()) }

func TestAProxiedNameStaysProxied(t *testing.T) {
	f := newFixture(t, cloudflaretest.Record{ID: "1", Name: www, Type: "A", Content: "192.0.2.1", TTL: 1,
		Proxied: true})

	zonetest.Write(t, f.open(), addrKey, "192.0.2.2")
	zonetest.Write(t, f.open(), dnszone.Key{Name: www, Type: dnszone.AAAA}, "2001:db8::1")
	zonetest.Write(t, f.open(), dnszone.Key{Name: www, Type: dnszone.TXT}, "text")
	zonetest.Write(t, f.open(), dnszone.Key{Name: "a" + www, Type: dnszone.A}, "192.0.2.3")
	f.wantRecords("192.0.2.2 1 true", "2001:db8::1 1 true", `"text" 60 false`, "192.0.2.3 60 false")
}

func TestOtherWritersRecordsStay(t *testing.T) {
	f := newFixture(t,
		cloudflaretest.Record{ID: "1", Name: www, Type: "A", Content: "192.0.2.1", TTL: 3600, Comment: "mine"},
		cloudflaretest.Record{ID: "2", Name: leaseKey.Name, Type: "TXT", Content: "no quotes", TTL: 60})

	zonetest.Write(t, f.open(), addrKey, "192.0.2.1", "192.0.2.2")
	zonetest.Write(t, f.open(), leaseKey, "no quotes", "lease")
	f.wantRecords("192.0.2.1 60 false mine", "no quotes 60 false", "192.0.2.2 60 false", `"lease" 60 false`)
}

// One site removes another's lease and address, just as that site renews the lease.
func TestARenewedLeaseKeepsItsAddress(t *testing.T) {
	f := newFixture(t)
	zonetest.Write(t, f.open(), addrKey, "192.0.2.1")
	zonetest.Write(t, f.open(), leaseKey, "n=1")

	remover := f.open()
	dropAddr, _ := zonetest.Read(t, remover, addrKey).Replace(nil, 60)
	dropLease, _ := zonetest.Read(t, remover, leaseKey).Replace(nil, 60)
	zonetest.Write(t, f.open(), leaseKey, "n=2")

	if err := remover.Apply(t.Context(), []dnszone.Change{dropAddr, dropLease}); !errors.Is(err, dnszone.ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}
	f.wantRecords("192.0.2.1 60 false", `"n=2" 60 false`)
}

func TestAnEditOfManyNamesTakesTwoRequests(t *testing.T) {
	f := newFixture(t)
	zonetest.Read(t, f.open(), addrKey) // finds the zone's ID

	var keys []dnszone.Key
	for i := range 150 {
		keys = append(keys, dnszone.Key{Name: fmt.Sprint("*.n", i, ".", zonetest.Zone), Type: dnszone.A})
	}

	before := f.state().Requests
	for range 2 { // the second finds nothing to do
		err := dnszone.Edit(t.Context(), f.open(), keys, func(sets []dnszone.Set) (changes []dnszone.Change) {
			for _, set := range sets {
				if change, differs := set.Replace([]string{"192.0.2.1"}, 60); differs {
					changes = append(changes, change)
				}
			}
			return changes
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	if got := f.state().Requests - before; got != 3 {
		t.Errorf("got %d requests, want 3", got)
	}
}

func TestNoRequestIsSentWhileTheUserIsBlocked(t *testing.T) {
	f := newFixture(t)
	f.Edit(func(s *cloudflaretest.State) { s.RetryAfter = 300 })

	for range 3 {
		if _, err := f.open().Read(t.Context(), []dnszone.Key{addrKey}); !errors.Is(err, errRateLimited) {
			t.Errorf("got %v, want the rate limit", err)
		}
	}
	if got := f.state().Requests; got != 1 {
		t.Errorf("got %d requests, want 1", got)
	}
}

func TestAZoneThatWasAddedAnewIsFound(t *testing.T) {
	f := newFixture(t)
	zonetest.Read(t, f.open(), addrKey)
	f.Edit(func(s *cloudflaretest.State) { s.ZoneID = "another" })

	if _, err := f.open().Read(t.Context(), []dnszone.Key{addrKey}); err == nil {
		t.Error("the old ID still works")
	}
	zonetest.Read(t, f.open(), addrKey)
}

func TestRefusals(t *testing.T) {
	f := newFixture(t, cloudflaretest.Record{ID: "1", Name: www, Type: "CNAME", Content: "other.test", TTL: 1})
	stranger := httptest.NewServer(http.NotFoundHandler())
	defer stranger.Close()

	for _, tt := range []struct{ zone, url, token, want string }{
		{zonetest.Zone, f.url, "CF_API_TOKEN=" + cloudflaretest.Token, "only an API token"},
		{zonetest.Zone, f.url, "", "only an API token"},
		{zonetest.Zone, f.url, strings.Repeat("c2", 18), "not the Global API Key"},
		{zonetest.Zone, f.url, strings.Repeat("x", 40), "Invalid access token (code 9109)"},
		{zonetest.Zone, f.url, cloudflaretest.ReadOnlyToken, "permission to edit"},
		{zonetest.Zone, f.url, cloudflaretest.Token, "A CNAME record with that host already exists"},
		{www, f.url, cloudflaretest.Token, "has no zone www.example.test"},
		{zonetest.Zone, stranger.URL, cloudflaretest.Token, "sent status 404"},
	} {
		p, err := f.zones.Open(tt.zone, tt.url, tt.token)
		if err == nil {
			err = dnszone.Edit(t.Context(), p, []dnszone.Key{addrKey}, func(sets []dnszone.Set) []dnszone.Change {
				change, _ := sets[0].Replace([]string{"192.0.2.1"}, 60)
				return []dnszone.Change{change}
			})
		}

		if got := fmt.Sprint(err); !strings.Contains(got, tt.want) ||
			tt.token != "" && strings.Contains(got, tt.token) {
			t.Errorf("got %s, want %q and no token", got, tt.want)
		}
	}
}
