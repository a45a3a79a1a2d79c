package site

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
)

func TestFailover(t *testing.T) {
	simulate(t, "a lost site is out within the TTL, whenever it dies", func(w *world) {
		for range 5 {
			w.berlin.stop()
			w.wantAddrs(testTTL, parisAddr)
			w.paris.wantStatus(www, "paris renewed, berlin expired")
			w.berlin.lead()
			w.wantAddrs(soon, parisAddr, berlinAddr)
		}
	})
	simulate(t, "a site that was cut off does not blame the other", func(w *world) {
		w.berlin.cut.Store(true)
		w.wantAddrs(testTTL, parisAddr)
		w.berlin.wantStatus(www, "berlin renewed, paris renewed, context deadline exceeded")
		w.berlin.cut.Store(false)
		w.wantAddrs(testTTL/4, parisAddr, berlinAddr)
	})
	simulate(t, "time without the zone does not count", func(w *world) {
		for _, fault := range []func(*testSite, bool){
			func(s *testSite, on bool) { s.cut.Store(on) },
			func(s *testSite, on bool) { s.readOnly.Store(on) },
		} {
			for _, on := range []bool{true, false, true, false} {
				fault(w.paris, on)
				fault(w.berlin, on)
				w.wantAddrs(0, parisAddr, berlinAddr)
			}
		}
	})
	simulate(t, "a new leader does not bring a lost site back", func(w *world) {
		w.berlin.stop()
		w.wantAddrs(testTTL, parisAddr)
		w.paris.stop()
		w.paris.lead()
		synctest.Wait()
		w.paris.wantStatus(www, "paris renewed, berlin found")
		w.wantAddrs(0, parisAddr)
	})
	simulate(t, "the last addresses stay until another site serves", func(w *world) {
		w.paris.setTask(swarm.TaskStateFailed)
		w.wantAddrs(soon, berlinAddr)
		w.berlin.setTask(swarm.TaskStateFailed)
		w.berlin.setAddrs("192.0.2.3")
		w.wantAddrs(0, berlinAddr)
		w.paris.setTask(swarm.TaskStateRunning)
		w.wantAddrs(soon, parisAddr)
	})
	simulate(t, "a restored copy does not displace its original", func(w *world) {
		edit(w.berlin, func(s *cluster.Swarm) { s.ID, s.Epoch = w.paris.Store.Snapshot().Swarm().ID, 1 })
		edit(w.berlin, func(z *cluster.DNSZone) { z.Spec.Site = "paris" })
		w.wantAddrs(0, parisAddr, berlinAddr)
	})
	simulate(t, "sites may have the same name and different TTLs", func(w *world) {
		edit(w.berlin, func(z *cluster.DNSZone) { z.Spec.Site, z.Spec.TTL = "paris", time.Hour })
		w.wantAddrs(0, parisAddr, berlinAddr)
	})
}

func TestSettings(t *testing.T) {
	simulate(t, "a renamed site leaves no lease behind", func(w *world) {
		edit(w.paris, func(z *cluster.DNSZone) { z.Spec.Site = "lyon" })
		w.wantAddrs(0, parisAddr, berlinAddr)
		if leases, _ := w.lookup(www); len(leases) != 2 {
			w.Errorf("%q", leases)
		}
	})
	simulate(t, "addresses have the lowest TTL of their sites", func(w *world) {
		for _, step := range []struct {
			site *testSite
			want uint32
		}{{w.paris, 60}, {w.berlin, 300}} {
			edit(step.site, func(z *cluster.DNSZone) { z.Spec.TTL = 5 * time.Minute })
			time.Sleep(soon)
			if set := zonetest.Read(w.T, &w.zone, keysOf(www)[1]); set.TTL != step.want {
				w.Errorf("TTL %d, want %d", set.TTL, step.want)
			}
		}
	})
	simulate(t, "a record without a TTL does not crash the leader", func(w *world) {
		edit(w.paris, func(z *cluster.DNSZone) { z.Spec.TTL = 0 })
		w.wantAddrs(0, parisAddr, berlinAddr)
	})
}

func TestALoopbackAddressIsNotPublished(t *testing.T) {
	if addrs, err := resolveAll(t.Context(), []string{"127.0.1.1"}); err == nil {
		t.Errorf("resolved to %v", addrs)
	}
}

func TestAddresses(t *testing.T) {
	simulate(t, "an address of two sites stays while one serves", func(w *world) {
		w.paris.setAddrs(berlinAddr, "2001:db8::1")
		w.wantAddrs(soon, berlinAddr, "2001:db8::1")
		w.berlin.setNames("")
		w.wantAddrs(0, berlinAddr, "2001:db8::1")
	})
	simulate(t, "a floating address replaces the managers'", func(w *world) {
		edit(w.paris, func(s *cluster.Swarm) {
			s.Spec.Labels = map[string]string{"shoal.floating-address": "192.0.2.9"}
		})
		w.wantAddrs(testTTL/4, berlinAddr, "192.0.2.9")
	})
	simulate(t, "the router of a node behind NAT is not published", func(w *world) {
		edit(w.paris, func(n *cluster.Node) {
			n.Status.Addr = "203.0.113.77"
			n.Uplink.NAT.Outer = netip.MustParseAddr(n.Status.Addr)
		})
		time.Sleep(testTTL)
		w.wantAddrs(0, parisAddr, berlinAddr)
	})
	simulate(t, "a site without a public address keeps its last", func(w *world) {
		edit(w.paris, func(n *cluster.Node) { n.Status.Addr = "10.0.0.1" })
		w.wantAddrs(0, parisAddr, berlinAddr)
		w.paris.wantStatus(www, "paris renewed, berlin renewed, the nodes' addresses [10.0.0.1] are not public")
	})
	simulate(t, "a new name has addresses before its first task runs", func(w *world) {
		w.paris.setTask(swarm.TaskStatePending)
		w.paris.setNames("new.example.test")
		time.Sleep(soon)
		if _, addrs := w.lookup("new.example.test"); !slices.Equal(addrs, []string{parisAddr}) {
			w.Errorf("%q", addrs)
		}
	})
	simulate(t, "a long TTL from before is lowered", func(w *world) {
		key := keysOf("old.example.test")[1]
		change, _ := dnszone.Set{Key: key}.Replace([]string{parisAddr}, 3600)
		err := w.zone.Apply(w.Context(), []dnszone.Change{change})
		w.paris.setNames(key.Name)
		time.Sleep(soon)
		if set := zonetest.Read(w.T, &w.zone, key); err != nil || set.TTL != 60 {
			w.Errorf("%+v, %v", set, err)
		}
	})
}

func TestWithdrawal(t *testing.T) {
	simulate(t, "the next leader withdraws a name, and leaves nothing", func(w *world) {
		w.paris.stop()
		w.paris.setNames("")
		w.berlin.setNames("")
		w.paris.lead()
		w.wantAddrs(soon)
		w.paris.wantStatus(www, "unlisted")
		if leases, _ := w.lookup(www); len(leases) > 0 {
			w.Errorf("%q", leases)
		}
	})
	simulate(t, "a failed withdrawal is repeated", func(w *world) {
		w.paris.readOnly.Store(true)
		w.berlin.stop()
		w.paris.setNames("")
		w.wantAddrs(0, parisAddr, berlinAddr)
		w.paris.readOnly.Store(false)
		w.wantAddrs(testTTL/4, berlinAddr)
	})
	simulate(t, "a name that could never be read needs no withdrawal", func(w *world) {
		const name = "delegated.example.test"
		w.paris.setNames(name)
		time.Sleep(soon)
		w.paris.wantStatus(name, "not served")

		w.paris.setNames("")
		time.Sleep(soon)
		w.paris.wantStatus(name, "unlisted")
	})
	simulate(t, "the user's records stay", func(w *world) {
		synctest.Wait()
		leases, addrs := w.lookup(www)
		zonetest.Write(w.T, &w.zone, keysOf(www)[0], append(leases, "a note")...)
		zonetest.Write(w.T, &w.zone, keysOf(www)[1], append(addrs, "192.0.2.99")...)
		w.paris.setNames("")
		w.berlin.setNames("")
		w.wantAddrs(soon, "192.0.2.99")
		if texts, _ := w.lookup(www); !slices.Equal(texts, []string{"a note"}) {
			w.Errorf("%q", texts)
		}
	})
}

func TestAnOldLeaseGoesOnlyWithItsAddresses(t *testing.T) {
	self := lease{holder: holder{"berlin", "b"}, ttl: testTTL, addrs: parseAddrs([]string{berlinAddr})}
	sets := []dnszone.Set{{Values: []string{sampleLease}}, {Values: []string{parisAddr}}, {}}
	first, _ := view{}.plan(self, idle, sets, 0)

	for want, kept := range map[treatment]bool{idle: true, serve: false} {
		_, changes := first.plan(self, want, sets, leaseRetention)
		if slices.Contains(changes[0].New.Values, sampleLease) != kept {
			t.Errorf("treatment %d: %+v", want, changes)
		}
	}
}

func TestManyNames(t *testing.T) {
	simulate(t, "a bad name harms no other", func(w *world) {
		w.paris.setNames(www + ",locked.example.test,ignored.example.test,other.test")
		w.wantAddrs(0, parisAddr, berlinAddr)
		w.paris.wantStatus("locked.example.test", "refused")
		w.paris.wantStatus("ignored.example.test", "paris renewed, the provider accepted")
		w.paris.wantStatus("other.test", "it is in none of the swarm's zones")
	})
	simulate(t, "too many names displace none that is published", func(w *world) {
		w.paris.stop()
		for i := range maxNames {
			s := swarm.Service{ID: fmt.Sprint(i)}
			s.Spec.Name = s.ID
			s.Spec.Labels = map[string]string{"shoal.dns": fmt.Sprintf("delegated%d.example.test", i)}
			w.paris.write(store.Create(&cluster.Service{Service: s}))
		}

		w.paris.lead()
		synctest.Wait()
		w.paris.wantStatus(www, "paris renewed")
		w.paris.wantStatus("delegated999.example.test", "the swarm has 1000 names")
	})
	simulate(t, "renewals share requests and bypass Raft", func(w *world) {
		var names strings.Builder
		for i := range 2 * batchSize {
			fmt.Fprintf(&names, "n%d.example.test,", i)
		}

		w.paris.setNames(names.String())
		time.Sleep(soon)
		if got := w.paris.Store.Snapshot().DNSZoneOf(www).Published; len(got) != 2*batchSize {
			w.Errorf("recorded %q", got)
		}

		w.paris.writes.Store(0)
		index := w.paris.Store.Index()
		time.Sleep(testTTL)
		if n := w.paris.writes.Load(); n < 2*4 || n > 2*5 || w.paris.Store.Index() != index {
			w.Errorf("%d writes to the zone, %d to the store", n, w.paris.Store.Index()-index)
		}
	})
}

// Other swarms read this format, so it must not change.
const sampleLease = "site=paris swarm=5f3a09c1 n=17 ttl=60 state=up addrs=192.0.2.1,2001:db8::1"

func TestLeaseFormat(t *testing.T) {
	l, ok := parseLease(sampleLease + " weight=1")
	if !ok || !slices.Equal(l.encode(), []string{sampleLease}) {
		t.Errorf("%q, %v", l.encode(), ok)
	}

	longest := lease{holder: holder{strings.Repeat("s", 32), l.swarm}, renewals: math.MaxUint16, ttl: cluster.MaxDNSTTL}
	longest.addrs = slices.Repeat(parseAddrs([]string{"2001" + strings.Repeat(":ffff", 7)}), cluster.MaxSiteAddresses)
	longest.reason, longest.isStandby, longest.hasData, longest.hasClaim = reasonWaiting, true, true, true
	for _, value := range longest.encode() {
		if len(value) > 255 {
			t.Errorf("%d bytes: %s", len(value), value)
		}
	}
}

// FuzzPlan checks that no TXT value takes a site that insists on its name out of the zone, or makes its rounds spin.
func FuzzPlan(f *testing.F) {
	f.Add(sampleLease)
	f.Add("site=a swarm=b ttl=1 state=idle addrs=192.0.2.1,,x")
	f.Add("site=b swarm=b ttl=1 state=up role=standby claim=1 addrs=")
	f.Fuzz(func(t *testing.T, value string) {
		self := lease{holder: holder{"a", "a"}, ttl: testTTL, addrs: []netip.Addr{netip.MustParseAddr(parisAddr)}}
		var v view
		for range 3 {
			v, _ = v.plan(self, reclaim, []dnszone.Set{{Values: []string{value}}, {}, {}}, testTTL)
			if !slices.Equal(v.addrs, self.addrs) || v.untilExpiry(testTTL) <= 0 || !v.describe(0).Sites[0].Self {
				t.Fatalf("%+v", v)
			}
		}
	})
}
