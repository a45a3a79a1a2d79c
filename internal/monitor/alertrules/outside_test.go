package alertrules

import (
	"errors"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestDNSRules(t *testing.T) {
	const www = "www.example.test"
	f := newFixture(t)
	f.web(func(s *cluster.Service) { s.Spec.Labels = map[string]string{"shoal.dns": www} })

	observe := func(problem string, statesOfBerlin ...string) {
		name := cluster.DNSName{Name: www, Problem: problem}
		for _, state := range statesOfBerlin {
			name.Sites = append(name.Sites, cluster.DNSSite{Site: "berlin", State: state})
		}
		f.signals.Outside.Names = map[string]cluster.DNSName{www: name}
	}
	wantUnknown := func(judge func(*World, *service) Verdict) {
		t.Helper()
		w := NewWorld(f.Store.Snapshot(), f.Now, f.signals)
		if v := judge(w, w.services["web"]); v.Known() {
			t.Errorf("a new leader says %+v", v)
		}
	}

	observe("it is in no zone")
	f.expect()

	f.Put(&cluster.DNSZone{ID: "example.test"})
	observe("refused")
	f.expect("dns-lease: cannot publish " + www)
	observe("", cluster.LeaseExpired)
	f.expect("site-lost: has lost site berlin")
	observe("", cluster.LeaseExpired, cluster.LeaseRenewed)
	f.expect()

	observe("", cluster.LeaseRenewed)
	f.signals.Outside.Names[www].Sites[0].TookOver = true
	f.expect("site-standby: has switched to the standby berlin")

	observe("")
	wantUnknown(standbyTookOver)
	wantUnknown(leaseFailed)
	wantUnknown(siteLost)
	observe("", cluster.LeaseFound)
	wantUnknown(siteLost)
}

func TestFloatingAddressRule(t *testing.T) {
	f := newFixture(t)
	s := &cluster.Swarm{Level: cluster.Level}
	s.Spec.Labels = map[string]string{"shoal.floating-address": "192.0.2.1,192.0.2.2,192.0.2.1"}
	f.Put(s)
	f.expect()

	f.signals.Outside.Floating = map[string]error{"192.0.2.1": errors.New("no link")}
	f.expect("floating-address: is down")
}

func TestCloudRules(t *testing.T) {
	f := newFixture(t)
	f.signals.Outside.Cloud = map[string]string{"web": "all 50 listeners are in use"}
	f.expect("balancer: lacks a port")

	f.signals.Outside.Cloud = map[string]string{"": "AccessDenied"}
	f.expect("cloud: fails")
}
