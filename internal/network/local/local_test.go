package local

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"pgregory.net/rapid"

	shoalnet "shoal.dev/shoal/internal/network"
)

var (
	now    = time.Unix(1700000000, 0)
	prefix = netip.MustParsePrefix
	addr   = netip.MustParseAddr
)

func newTestRegistry() *Registry {
	return NewRegistry("host", "shoal-gw", now, prefix("172.18.0.0/16"))
}

func id(n int) string { return fmt.Sprintf("%05x%059x", n, n) }

func ipamOf(c ...network.IPAMConfig) *network.IPAM {
	return &network.IPAM{Config: c}
}

func mac(a netip.Addr) network.HardwareAddr { return network.HardwareAddr(shoalnet.MAC(a)) }

// TestRefusals checks Docker's error messages, and that a rejected request changes nothing.
func TestRefusals(t *testing.T) {
	yes, no := true, false
	for _, test := range []struct {
		name    string
		r       network.CreateRequest
		is      func(error) bool
		message string
	}{
		{"no name", network.CreateRequest{Name: " "}, errdefs.IsInvalidArgument, "invalid name: name is empty"},
		{"predefined", network.CreateRequest{Name: "none"}, errdefs.IsPermissionDenied, "operation is not permitted on predefined none network "},
		{"taken", network.CreateRequest{Name: "there"}, errdefs.IsConflict, "network with name there already exists"},
		{"a second host network", network.CreateRequest{
			Name:   "a",
			Driver: "host",
		}, errdefs.IsPermissionDenied, `only one instance of "host" network is allowed`},
		{"overlay", network.CreateRequest{
			Name:   "a",
			Driver: "overlay",
		}, errdefs.IsInvalidArgument, "a network of the driver overlay is the swarm's, not one host's"},
		{"a long prefix", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{"com.docker.network.container_iface_prefix": "abcdefghijklm"},
		}, errdefs.IsInvalidArgument, `invalid interface prefix "abcdefghijklm"`},
		{"ipvlan of no mode", network.CreateRequest{
			Name:    "a",
			Driver:  "ipvlan",
			Options: map[string]string{"ipvlan_mode": "l4"},
		}, errdefs.IsInvalidArgument, "requested ipvlan mode 'l4' is not valid, 'l2' mode is the ipvlan driver default"},
		{"ipvlan of no flag", network.CreateRequest{
			Name:    "a",
			Driver:  "ipvlan",
			Options: map[string]string{"ipvlan_flag": "x"},
		}, errdefs.IsInvalidArgument, "requested ipvlan flag 'x' is not valid, 'bridge' is the ipvlan driver default"},
		{"macvlan on loopback", network.CreateRequest{
			Name:    "a",
			Driver:  "macvlan",
			Options: map[string]string{"parent": "lo"},
		}, errdefs.IsInvalidArgument, "loopback interface is not a valid macvlan parent link"},
		{"macvlan of no mode", network.CreateRequest{
			Name:    "a",
			Driver:  "macvlan",
			Options: map[string]string{"parent": "eth0", "macvlan_mode": "x"},
		}, errdefs.IsInvalidArgument, "requested macvlan mode 'x' is not valid, 'bridge' mode is the macvlan driver default"},
		{"unknown driver", network.CreateRequest{
			Name:   "a",
			Driver: "rex",
		}, errdefs.IsNotFound, "could not find plugin rex in v1 plugin registry: plugin not found"},
		{"unknown IPAM driver", network.CreateRequest{
			Name: "a",
			IPAM: &network.IPAM{Driver: "rex"},
		}, errdefs.IsInvalidArgument, `invalid ipam driver: "rex"`},
		{"no IP", network.CreateRequest{
			Name:       "a",
			EnableIPv4: &no,
		}, errdefs.IsInvalidArgument, "IPv4 or IPv6 must be enabled"},
		{"IPv6 gateway outside", network.CreateRequest{
			Name:       "a",
			EnableIPv6: &yes,
			IPAM:       ipamOf(network.IPAMConfig{Subnet: prefix("fd01::/64"), Gateway: addr("fd01:1::1")}),
		}, errdefs.IsInvalidArgument, "invalid gateway fd01:1::1: parent subnet fd01::/64 doesn't contain this address"},
		{"gateway of another family", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("fd01::/64"), Gateway: addr("10.1.2.1")}),
		}, errdefs.IsInvalidArgument, "invalid gateway 10.1.2.1: parent subnet is an IPv6 block"},
		{"IPv6 host bits", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("fd01::3/64")}),
		}, errdefs.IsInvalidArgument, "invalid subnet fd01::3/64: it should be fd01::/64"},
		{"IPv6 overlap", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("fd05:0:0:1::/64")}),
		}, errdefs.IsPermissionDenied, "invalid pool request: Pool overlaps with other one on this address space"},
		{"two subnets of IPv6", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("fd01::/64")}, network.IPAMConfig{Subnet: prefix("fd02::/64")}),
		}, errdefs.IsPermissionDenied, "bridge driver doesn't support multiple subnets"},
		{"overlap", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("10.5.6.0/24")}),
		}, errdefs.IsPermissionDenied, "invalid pool request: Pool overlaps with other one on this address space"},
		{"overlap with the bridge", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("172.18.4.0/24")}),
		}, errdefs.IsPermissionDenied, "invalid pool request"},
		{"overlap with the swarm", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("10.255.0.0/24")}),
		}, errdefs.IsPermissionDenied, "invalid pool request"},
		{"host bits", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("10.1.2.3/24")}),
		}, errdefs.IsInvalidArgument, "invalid network config:\ninvalid subnet 10.1.2.3/24: it should be 10.1.2.0/24"},
		{"two subnets", network.CreateRequest{
			Name: "a",
			IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: prefix("10.1.0.0/24")}, {Subnet: prefix("10.2.0.0/24")}}},
		}, errdefs.IsPermissionDenied, "bridge driver doesn't support multiple subnets"},
		{"gateway outside", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("10.1.2.0/24"), Gateway: addr("10.1.3.1")}),
		}, errdefs.IsInvalidArgument, "invalid gateway 10.1.3.1: parent subnet 10.1.2.0/24 doesn't contain this address"},
		{"range outside", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("10.1.2.0/24"), IPRange: prefix("10.1.3.0/25")}),
		}, errdefs.IsInvalidArgument, "invalid ip-range 10.1.3.0/25: parent subnet 10.1.2.0/24 doesn't contain ip-range"},
		{"range too large", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("10.1.2.0/24"), IPRange: prefix("10.1.0.0/16")}),
		}, errdefs.IsInvalidArgument, "invalid ip-range 10.1.0.0/16: CIDR block is bigger than its parent subnet 10.1.2.0/24"},
		{"auxiliary outside", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("10.1.2.0/24"), AuxAddress: map[string]netip.Addr{"x": addr("10.1.3.1")}}),
		}, errdefs.IsInvalidArgument, "invalid auxiliary address x: parent subnet 10.1.2.0/24 doesn't contain this address"},
		{"gateway without a subnet", network.CreateRequest{
			Name: "a",
			IPAM: ipamOf(network.IPAMConfig{Gateway: addr("10.1.3.1")}),
		}, errdefs.IsInvalidArgument, "invalid subnet"},
		{"MTU", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{optionMTU: "x"},
		}, errdefs.IsInvalidArgument, "failed to parse com.docker.network.driver.mtu value: x ("},
		{"negative MTU", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{optionMTU: "-1"},
		}, errdefs.IsInvalidArgument, "invalid MTU number: -1"},
		{"flag", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{optionICC: "x"},
		}, errdefs.IsInvalidArgument, "failed to parse com.docker.network.bridge.enable_icc value: x ("},
		{"host address", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{optionHostBinding: "x"},
		}, errdefs.IsInvalidArgument, "failed to parse com.docker.network.bridge.host_binding_ipv4 value: x (nil ip)"},
		{"bridge's name", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{optionBridge: `a" drop`},
		}, errdefs.IsInvalidArgument, "invalid bridge name"},
		{"bridge of another", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{optionBridge: "shoal-gw"},
		}, errdefs.IsPermissionDenied, "networks have same bridge name"},
		{"gateway mode", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{"com.docker.network.bridge.gateway_mode_ipv4": "x"},
		}, errdefs.IsInvalidArgument, "unknown gateway mode x"},
		{"isolated and not internal", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{"com.docker.network.bridge.gateway_mode_ipv4": "isolated"},
		}, errdefs.IsInvalidArgument, "gateway mode 'isolated' can only be used for an internal network"},
		{"address to leave by", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{"com.docker.network.host_ipv4": "fd00::1"},
		}, errdefs.IsInvalidArgument, "failed to parse com.docker.network.host_ipv4 value: fd00::1 (not an address of IPv4)"},
		{"trusted interface", network.CreateRequest{
			Name:    "a",
			Options: map[string]string{"com.docker.network.bridge.trusted_host_interfaces": `eth0:a" drop`},
		}, errdefs.IsInvalidArgument, "invalid interface"},
		{"configuration that is internal", network.CreateRequest{
			Name:       "a",
			ConfigOnly: true,
			Internal:   true,
		}, errdefs.IsPermissionDenied, "configuration network can only contain network specific fields."},
		{"configuration of a configuration", network.CreateRequest{
			Name:       "a",
			ConfigOnly: true,
			ConfigFrom: &network.ConfigReference{Network: "b"},
		}, errdefs.IsPermissionDenied, "a configuration network cannot depend on another configuration network"},
		{"no such configuration", network.CreateRequest{
			Name:       "a",
			ConfigFrom: &network.ConfigReference{Network: "there"},
		}, errdefs.IsNotFound, `configuration network "there" not found`},
		{"configured twice", network.CreateRequest{
			Name:       "a",
			ConfigFrom: &network.ConfigReference{Network: "b"},
			Options:    map[string]string{"x": "y"},
		}, errdefs.IsPermissionDenied, "user specified configurations are not supported if the network depends on a configuration network"},
	} {
		t.Run(test.name, func(t *testing.T) {
			reg := newTestRegistry()
			if _, err := reg.Create(id(1), network.CreateRequest{
				Name: "there",
				IPAM: ipamOf(network.IPAMConfig{Subnet: prefix("10.5.0.0/16")}, network.IPAMConfig{Subnet: prefix("fd05::/48")}),
			}, UsedSubnets{}, now); err != nil {
				t.Fatal(err)
			}

			_, err := reg.Create(id(2), test.r, UsedSubnets{Swarm: []netip.Prefix{prefix("10.255.0.0/16")}}, now)
			if !test.is(err) || !strings.HasPrefix(err.Error(), test.message) && !strings.Contains(err.Error(), test.message) {
				t.Errorf("%v; want %q", err, test.message)
			}

			if len(reg.All()) != 4 {
				t.Errorf("left: %v", reg.All())
			}
		})
	}
}

// TestPools checks that default subnets are allocated in order, skipping used ones, until they run out.
func TestPools(t *testing.T) {
	reg := newTestRegistry()
	taken := UsedSubnets{Host: []netip.Prefix{prefix("172.20.5.0/24"), prefix("192.168.0.0/24")}}
	var got []string
	for i := range 100 {
		n, err := reg.Create(id(i), network.CreateRequest{Name: fmt.Sprint("n", i)}, taken, now)
		if err != nil {
			if !errdefs.IsInvalidArgument(err) || err.Error() != "all predefined address pools have been fully subnetted" {
				t.Error(err)
			}

			break
		}

		if n.Gateway(shoalnet.IPv4) != n.Subnets()[0].Addr().Next() || n.BridgeName() != "shoal-"+n.ID[:9] || len(n.BridgeName()) > 15 {
			t.Errorf("%+v", n)
		}

		got = append(got, n.Subnets()[0].String())
	}

	if len(got) != 12+15 || got[0] != "172.19.0.0/16" || got[1] != "172.21.0.0/16" || got[12] != "192.168.16.0/20" || got[26] != "192.168.240.0/20" {
		t.Errorf("%d: %q", len(got), got)
	}
}

// TestOwnPools checks allocation from configured address pools.
func TestOwnPools(t *testing.T) {
	reg := newTestRegistry()
	reg.Pools = []Pool{{prefix("10.10.0.0/23"), 24}, {prefix("192.168.0.0/29"), 29}}
	var got []string
	for i := range 4 {
		n, err := reg.Create(id(i), network.CreateRequest{Name: fmt.Sprint("n", i)}, UsedSubnets{}, now)
		if err != nil {
			got = append(got, err.Error())
			break
		}

		got = append(got, n.Subnets()[0].String())
	}

	if want := []string{"10.10.0.0/24", "10.10.1.0/24", "192.168.0.0/29", "all predefined address pools have been fully subnetted"}; !slices.Equal(got, want) {
		t.Errorf("%q; want %q", got, want)
	}

	for _, p := range []Pool{{}, {prefix("10.10.0.0/16"), 8}, {prefix("10.10.0.0/16"), 31}, {netip.MustParsePrefix("10.10.0.1/16"), 24}} {
		if p.Check() == nil {
			t.Errorf("%+v is valid", p)
		}
	}
}

func TestIPv6Pools(t *testing.T) {
	reg := newTestRegistry()
	reg.Pools = []Pool{{prefix("2001:db8::/32"), 112}, {prefix("10.10.0.0/16"), 24}}
	if err := reg.Pools[0].Check(); err != nil {
		t.Fatal(err)
	}

	for i, want := range []string{"[10.10.0.0/24 2001:db8::/112]", "[10.10.1.0/24 2001:db8::1:0/112]"} {
		n, err := reg.Create(id(i), network.CreateRequest{Name: fmt.Sprint("n", i), EnableIPv6: new(true)}, UsedSubnets{}, now)
		if err != nil || fmt.Sprint(n.Subnets()) != want {
			t.Errorf("%v, %v; want %s", n.Subnets(), err, want)
		}
	}

	if p, err := firstFreeSubnet(reg.candidateSubnets(false), []netip.Prefix{reg.Pools[0].Base}); err == nil {
		t.Errorf("got %s from a pool that is in use", p)
	}
}

func TestFind(t *testing.T) {
	reg := newTestRegistry()
	for _, n := range reg.All() {
		if !n.Created.Equal(now) {
			t.Errorf("%s was created at %s", n.Name, n.Created)
		}
	}

	for i, name := range []string{"one", "two", id(1)[:6]} {
		if _, err := reg.Create(id(i+1), network.CreateRequest{Name: name}, UsedSubnets{}, now); err != nil {
			t.Fatal(err)
		}
	}

	for ref, want := range map[string]string{
		"one": id(1), id(2): id(2), id(2)[:5]: id(2), id(1)[:6]: id(3), "bridge": predefinedID("host", "bridge"),
		"": "network  not found", "o": "network o not found", "0000": "network 0000 is ambiguous (3 matches found based on ID prefix)",
	} {
		n, err := reg.Find(ref)
		if err != nil {
			n.ID = err.Error()
		}

		if n.ID != want {
			t.Errorf("%q: %s; want %s", ref, n.ID, want)
		}
	}
}

// TestAddresses checks, under random joins and leaves, that addresses are unique, in range and not reserved, and that
// allocation fails only when the pool is exhausted.
func TestAddresses(t *testing.T) {
	for _, base := range []string{"10.9.0.0", "fd09::"} {
		t.Run(base, func(t *testing.T) { rapid.Check(t, func(t *rapid.T) { checkAllocation(t, addr(base)) }) })
	}
}

// checkAllocation runs one random sequence on a subnet that starts at base.
func checkAllocation(t *rapid.T, base netip.Addr) {
	f := shoalnet.FamilyOf(base)
	c := network.IPAMConfig{Subnet: netip.PrefixFrom(base, base.BitLen()-rapid.IntRange(1, 8).Draw(t, "bits"))}
	first, last := hostRange(c.Subnet)
	if rapid.Bool().Draw(t, "ranged") && c.Subnet.Bits() < base.BitLen()-2 {
		c.IPRange = netip.PrefixFrom(base, rapid.IntRange(c.Subnet.Bits(), base.BitLen()-2).Draw(t, "range"))
	}

	c.AuxAddress = map[string]netip.Addr{"a": last}
	reg := newTestRegistry()
	ipv4 := f == shoalnet.IPv4
	n, err := reg.Create(id(1), network.CreateRequest{Name: "n", EnableIPv4: &ipv4, IPAM: ipamOf(c)}, UsedSubnets{}, now)
	if err != nil {
		t.Skip(err)
	}

	have := map[string]netip.Addr{}
	for i := range rapid.IntRange(1, 80).Draw(t, "steps") {
		name := fmt.Sprint("e", i)
		if rapid.IntRange(0, 3).Draw(t, "step") == 0 {
			for e := range have {
				reg.Leave(n.ID, e)
				delete(have, e)
				break
			}

			continue
		}

		var requested netip.Addr
		if rapid.IntRange(0, 4).Draw(t, "static") == 0 {
			bytes := base.AsSlice()
			bytes[len(bytes)-1] = byte(rapid.IntRange(0, 255).Draw(t, "addr"))
			requested, _ = netip.AddrFromSlice(bytes)
		}

		want := Endpoint{ID: name, Container: name, Name: name}
		if ipv4 {
			want.Addr = requested
		} else {
			want.Addr6 = requested
		}

		ep, err := reg.Join(n.ID, want, mac)
		inUse := requested == n.Gateway(f) || requested == last
		for _, a := range have {
			inUse = inUse || a == requested
		}

		if requested.IsValid() && (err == nil) == (inUse || requested.Less(first) || last.Less(requested)) {
			t.Fatalf("%s asked for: %v", requested, err)
		}
		if err != nil {
			if free := reg.Inspect(n.ID).Status.IPAM.Subnets[c.Subnet].DynamicIPsAvailable; !requested.IsValid() && free != 0 {
				t.Fatalf("%v with %d free", err, free)
			}

			continue
		}

		got := ep.Addrs()
		if len(got) != 1 || got[0] == n.Gateway(f) || got[0] == last || got[0].Less(first) || last.Less(got[0]) ||
			!requested.IsValid() && c.IPRange.IsValid() && !c.IPRange.Contains(got[0]) {
			t.Fatalf("%s of %+v", got, c)
		}

		for e, a := range have {
			if a == got[0] {
				t.Fatalf("%s and %s have %s", e, name, a)
			}
		}

		have[name] = got[0]
	}

	i := reg.Inspect(n.ID)
	if len(i.Containers) != len(have) || (len(have) > 0) != reg.inUse(n.ID) {
		t.Fatalf("%d containers, want %d", len(i.Containers), len(have))
	}
}

// TestFamilies checks which subnets and container addresses result from each IPv4 and IPv6 request.
func TestFamilies(t *testing.T) {
	yes, no := true, false
	subnet6 := network.IPAMConfig{Subnet: prefix("fd07::/64"), Gateway: addr("fd07::9")}
	for _, test := range []struct {
		name string
		r    network.CreateRequest
		want string // its subnets
		got  string // a container's addresses
	}{
		{"IPv4 only", network.CreateRequest{}, "172.19.0.0/16", "172.19.0.2"},
		{"both, of the pools", network.CreateRequest{EnableIPv6: &yes}, "172.19.0.0/16 fd63:47b0:172c::/64", "172.19.0.2 fd63:47b0:172c::2"},
		{"a subnet alone asks for IPv6", network.CreateRequest{IPAM: ipamOf(subnet6)}, "172.19.0.0/16 fd07::/64", "172.19.0.2 fd07::1"},
		{"the subnet of what is off", network.CreateRequest{
			EnableIPv6: &no,
			IPAM:       ipamOf(subnet6),
		}, "172.19.0.0/16", "172.19.0.2"},
		{"both subnets, in any order", network.CreateRequest{
			EnableIPv6: &yes,
			IPAM:       ipamOf(subnet6, network.IPAMConfig{Subnet: prefix("10.7.0.0/24")}),
		}, "10.7.0.0/24 fd07::/64", "10.7.0.2 fd07::1"},
		{"IPv6 only", network.CreateRequest{
			EnableIPv4: &no,
			EnableIPv6: &yes,
		}, "fd63:47b0:172c::/64", "fd63:47b0:172c::2"},
	} {
		t.Run(test.name, func(t *testing.T) {
			reg := newTestRegistry()
			test.r.Name = "n"
			n, err := reg.Create(id(1), test.r, UsedSubnets{}, now)
			if err != nil {
				t.Fatal(err)
			}

			if got := strings.Trim(fmt.Sprint(n.Subnets()), "[]"); got != test.want || n.EnableIPv4 != n.HasFamily(shoalnet.IPv4) ||
				n.EnableIPv6 != n.HasFamily(shoalnet.IPv6) {
				t.Errorf("%+v; want %s", n, test.want)
			}

			ep, err := reg.Join(n.ID, Endpoint{ID: "e", Container: "c"}, mac)
			if got := strings.Trim(fmt.Sprint(ep.Addrs()), "[]"); err != nil || got != test.got {
				t.Errorf("%s, %v; want %s", got, err, test.got)
			}

			if e := reg.Inspect(n.ID).Containers["c"]; e.IPv4Address.Addr() != ep.Addr || e.IPv6Address.Addr() != ep.Addr6 {
				t.Errorf("%+v", e)
			}

			// A failure in one family releases the address of the other.
			if _, err := reg.Join(n.ID, Endpoint{ID: "f", Addr6: addr("fdff::1")}, mac); !errdefs.IsInvalidArgument(err) {
				t.Error(err)
			}

			if q, err := reg.Join(n.ID, Endpoint{
				ID:   "f",
				Addr: addr("172.19.0.3"),
			}, mac); n.EnableIPv4 && n.Subnets()[0].Contains(addr("172.19.0.3")) && err != nil {
				t.Errorf("%+v %v", q, err)
			}
		})
	}
}

func TestAddressIsReusedWithTheSameMAC(t *testing.T) {
	reg := newTestRegistry()
	n, err := reg.Create(id(1), network.CreateRequest{Name: "n"}, UsedSubnets{}, now)
	if err != nil {
		t.Fatal(err)
	}

	var got []netip.Addr
	custom := network.HardwareAddr{2, 0, 0, 0, 0, 7}
	for _, requested := range []network.HardwareAddr{nil, custom, nil, custom} {
		ep, err := reg.Join(n.ID, Endpoint{ID: "e", MAC: requested}, mac)
		if err != nil {
			t.Fatal(err)
		}

		got = append(got, ep.Addr)
		reg.Leave(n.ID, "e")
	}

	if want := []netip.Addr{addr("172.19.0.2"), addr("172.19.0.3"), addr("172.19.0.2"), addr("172.19.0.3")}; !slices.Equal(got, want) {
		t.Errorf("%v; want %v", got, want)
	}
}

func TestFilter(t *testing.T) {
	used := network.Inspect{Containers: map[string]network.EndpointResource{"c": {}}}
	used.Name, used.ID, used.Driver, used.Scope, used.Labels = "used", "aa11", "bridge", "local", map[string]string{"k": "v", "l": ""}
	all := []network.Inspect{used, {Network: network.Network{
		Name:   "unused",
		ID:     "bb22",
		Driver: "bridge",
		Scope:  "local",
	}},
		{Network: network.Network{
			Name:   "host",
			ID:     "cc33",
			Driver: "host",
			Scope:  "local",
		}}, {Network: network.Network{
			Name:    "ingress",
			ID:      "dd44",
			Driver:  "overlay",
			Scope:   "swarm",
			Ingress: true,
		}}}
	for _, test := range []struct {
		f    Filter
		want string
	}{
		{nil, "used unused host ingress"},
		{Filter{"name": {"used"}}, "used unused"},
		{Filter{"id": {"aa", "cc"}}, "used host"},
		{Filter{"driver": {"bridge", "host"}}, "used unused host"},
		{Filter{"scope": {"swarm"}}, "ingress"},
		{Filter{"type": {"custom"}}, "used unused"},
		{Filter{"type": {"builtin"}}, "host ingress"},
		{Filter{"dangling": {"1"}}, "unused"},
		{Filter{"dangling": {"false"}}, "used host ingress"},
		{Filter{"label": {"k=v", "l"}}, "used"},
		{Filter{"label": {"k=v", "m"}}, ""},
	} {
		f, err := NewFilter(test.f)
		if err != nil {
			t.Fatal(err)
		}

		var got []string
		for _, n := range f.Select(all) {
			got = append(got, n.Name)
		}

		if strings.Join(got, " ") != test.want {
			t.Errorf("%v: %q; want %q", test.f, got, test.want)
		}
	}
}

// inUse reports whether containers are attached to the network.
func (reg *Registry) inUse(id string) bool {
	e := reg.nets[id]
	return e != nil && len(e.endpoints) > 0
}

func TestSavedNetworkLoadsAfterAnOverlayOfItsName(t *testing.T) {
	n, err := newTestRegistry().Create(id(1), network.CreateRequest{Name: "n"}, UsedSubnets{}, now)
	if err != nil {
		t.Fatal(err)
	}

	reg := newTestRegistry()
	reg.PutOverlay(Network{network.Network{ID: id(2), Name: "n", Driver: "overlay"}})
	if err := reg.Add(n); err != nil {
		t.Error(err)
	}
}

func TestCheckSwarmName(t *testing.T) {
	all := []network.Inspect{
		{Network: network.Network{Name: "own", Scope: "local"}},
		{Network: network.Network{Name: "lingering", Scope: "swarm"}},
	}
	for name, want := range map[string]error{"own": errdefs.ErrConflict, "host": errdefs.ErrPermissionDenied, "lingering": nil} {
		if err := CheckSwarmName(all, name); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}
