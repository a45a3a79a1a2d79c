package network

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestWithoutTheTasksOfANode(t *testing.T) {
	a, b, vip := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.9")
	desired := func(backends []Backend, addrs []netip.Addr) Desired {
		endpoints := []Endpoint{{Addr: a, NodeID: "n1"}, {Addr: b, NodeID: "n2"}}
		return Desired{
			Self: "n1",
			Ingress: &Ingress{
				Endpoints: endpoints,
				Ports:     []Port{{Protocol: "tcp", Published: 8080, Backends: backends}},
			},
			Overlays: []*Overlay{{
				ID: "o", Endpoints: endpoints, VIPs: []VIP{{Addr: vip, Backends: addrs}},
				Names: []Name{{Name: "tasks.web", Addrs: addrs}, {Name: "web", Addrs: []netip.Addr{vip}}},
			}},
		}
	}
	complete := func() Desired { return desired([]Backend{{a, 80}, {b, 80}}, []netip.Addr{a, b}) }
	equal := cmp.Options{cmpopts.EquateComparable(netip.Addr{}, netip.AddrPort{}, netip.Prefix{})}
	d := complete()
	diff := cmp.Diff(desired([]Backend{{a, 80}}, []netip.Addr{a}), d.WithoutNodes(map[string]bool{"n2": true}), equal)
	if diff != "" {
		t.Error(diff)
	}

	if diff := cmp.Diff(complete(), d, equal); diff != "" {
		t.Errorf("the original state was modified: %s", diff)
	}

	if diff := cmp.Diff(map[string]netip.AddrPort{"n2": netip.AddrPortFrom(b, 80)}, d.ProbeTargets(), equal); diff != "" {
		t.Error(diff)
	}
}

func TestWithoutNodesDropsIPv6Addresses(t *testing.T) {
	lost := Endpoint{Addr: netip.MustParseAddr("10.0.0.2"), Addr6: netip.MustParseAddr("fd00::2"), NodeID: "n2"}
	d := Desired{Overlays: []*Overlay{{
		Endpoints: []Endpoint{lost},
		VIPs:      []VIP{{Backends: []netip.Addr{lost.Addr6}}},
		Names:     []Name{{Addrs: []netip.Addr{lost.Addr, lost.Addr6}}},
	}}}

	o := d.WithoutNodes(map[string]bool{"n2": true}).Overlays[0]
	if len(o.VIPs[0].Backends) > 0 || len(o.Names[0].Addrs) > 0 {
		t.Errorf("backends %v, names %v", o.VIPs, o.Names)
	}
}
