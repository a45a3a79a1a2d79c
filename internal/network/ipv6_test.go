package network

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// TestIngressIPv6 checks that tasks get matching IPv6 addresses and that hosts without IPv6 are left out.
func TestIngressIPv6(t *testing.T) {
	addr := netip.MustParseAddr
	i := &Ingress{
		Subnet:  netip.MustParsePrefix("10.255.0.0/16"),
		Subnet6: netip.MustParsePrefix("fd07::/64"),
		VNI:     4096,
		Port:    4789,
		Nodes: []Node{{
			ID:       "has",
			Index:    1,
			Underlay: addr("192.0.2.1"),
			Addr:     addr("10.255.0.2"),
			HasIPv6:  true,
		}, {
			ID:       "lacks",
			Index:    2,
			Underlay: addr("192.0.2.2"),
			Addr:     addr("10.255.0.3"),
		}},
		HostAddrs: addrs("2001:db8::1"),
		Endpoints: []Endpoint{{Addr: addr("10.255.1.4"), NodeID: "has"}, {Addr: addr("10.255.1.5"), NodeID: "lacks"}},
		Ports: []Port{
			tcpPort(8080, Backend{addr("10.255.1.4"), 80}, Backend{addr("10.255.1.5"), 80}),
			tcpPort(8081, Backend{addr("10.255.1.5"), 80}),
		},
	}
	want := &Ingress{
		Subnet:    netip.MustParsePrefix("fd07::/64"),
		VNI:       4096,
		Port:      4789,
		Nodes:     i.Nodes[:1],
		HostAddrs: i.HostAddrs,
		Endpoints: []Endpoint{{Addr: addr("fd07::104"), NodeID: "has"}},
		Ports:     []Port{tcpPort(8080, Backend{addr("fd07::104"), 80}), tcpPort(8081)},
	}
	if d := cmp.Diff(want, i.IPv6(), byValue); d != "" {
		t.Error(d)
	}

	i.Subnet6 = (netip.Prefix{})
	if i.IPv6() != nil || (*Ingress)(nil).IPv6() != nil {
		t.Error("a mesh without a subnet of IPv6 has IPv6")
	}
}

func TestTwinRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		bits := rapid.IntRange(8, 29).Draw(t, "bits")
		subnet4 := netip.PrefixFrom(netip.AddrFrom4([4]byte(rapid.SliceOfN(rapid.Byte(), 4, 4).Draw(t, "subnet"))),
			bits).Masked()
		prefix6 := netip.PrefixFrom(netip.AddrFrom16([16]byte(append([]byte{0xfd},
			rapid.SliceOfN(rapid.Byte(), 15, 15).Draw(t, "subnet of IPv6")...))),
			rapid.IntRange(16, 96+bits).Draw(t, "bits of IPv6")).Masked()
		a := MapToSubnet(netip.AddrFrom4([4]byte(rapid.SliceOfN(rapid.Byte(), 4, 4).Draw(t, "address"))),
			netip.PrefixFrom(subnet4.Addr(), bits), subnet4) // a random address in the subnet
		b := MapToSubnet(a, subnet4, prefix6)
		if !subnet4.Contains(a) || !prefix6.Contains(b) || MapToSubnet(b, prefix6, subnet4) != a {
			t.Fatalf("%s in %s maps to %s in %s, and back to %s",
				a, subnet4, b, prefix6, MapToSubnet(b, prefix6, subnet4))
		}
	})
}
