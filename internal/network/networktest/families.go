package networktest

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
)

// testFamilies checks addresses and ports on IPv4, IPv6 and dual-stack networks.
func testFamilies(t *testing.T, n Network) {
	yes, no := true, false
	for name, r := range map[string]apinetwork.CreateRequest{
		"both": {
			EnableIPv6: &yes,
			IPAM:       &apinetwork.IPAM{Config: []apinetwork.IPAMConfig{{Subnet: netip.MustParsePrefix("fd91::/64")}}},
		},
		"six":  {EnableIPv4: &no, EnableIPv6: &yes},
		"four": {},
	} {
		r.Name = name
		if _, err := n.CreateNetwork(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}

	addr := netip.MustParseAddr
	attachTo := func(id string, ports []engine.PortRequest, want ...engine.EndpointRequest) (engine.Sandbox, error) {
		return n.Attach(t.Context(), id, engine.Attachment{Name: id, Networks: want, Ports: ports})
	}

	ports := []engine.PortRequest{{Port: web, First: 28100, Last: 28100}}
	a, err := attachTo("a", ports, engine.EndpointRequest{Network: "both", Addr6: addr("fd91::77")})
	if err != nil {
		t.Fatal(err)
	}

	e := a.EndpointOn("both")
	if e.Addr6 != addr("fd91::77") || e.Bits6 != 64 || e.Gateway6 != addr("fd91::1") ||
		!e.Addr.Is4() || !e.Gateway.Is4() || a.Gateway() != e || a.Gateway6() != e {
		t.Errorf("on both: %+v", a)
	}

	want := []engine.PublishedPort{
		{Port: web, HostIP: anywhere, HostPort: 28100},
		{Port: web, HostIP: netip.IPv6Unspecified(), HostPort: 28100},
	}
	if !reflect.DeepEqual(a.Ports, want) {
		t.Errorf("ports of both: %+v", a.Ports)
	}

	i, err := n.FindNetwork("both")
	if err != nil || !i.EnableIPv6 || i.Containers["a"].IPv6Address != netip.MustParsePrefix("fd91::77/64") {
		t.Errorf("%+v %v", i, err)
	}

	_, err = attachTo("b", nil, engine.EndpointRequest{Network: "both", Addr6: addr("fd91::77")})
	if !errdefs.IsPermissionDenied(err) {
		t.Errorf("a taken address: %v", err)
	}

	_, err = attachTo("b", nil, engine.EndpointRequest{Network: "four", Addr6: addr("fd91::78")})
	if !errdefs.IsInvalidArgument(err) {
		t.Errorf("IPv6 address on an IPv4-only network: %v", err)
	}

	b, err := attachTo("b", nil, engine.EndpointRequest{Network: "six"}, engine.EndpointRequest{Network: "four"})
	if err != nil || b.EndpointOn("six").Addr.IsValid() || !b.EndpointOn("six").Addr6.Is6() ||
		b.Gateway6() != b.EndpointOn("six") || b.Gateway() != b.EndpointOn("four") {
		t.Errorf("one gateway per family: %+v %v", b, err)
	}

	// Host ports are allocated per family, and only in families in which the container has an address.
	ports = []engine.PortRequest{{
		Port:   web,
		First:  28101,
		Last:   28101,
		HostIP: anywhere,
	}}
	if c, err := attachTo("c", ports, engine.EndpointRequest{Network: "four"}); err != nil || len(c.Ports) != 1 {
		t.Errorf("%+v %v", c, err)
	}

	ports = []engine.PortRequest{{Port: web, First: 28101, Last: 28101}}
	d, err := attachTo("d", ports, engine.EndpointRequest{Network: "six"})
	if err != nil || len(d.Ports) != 1 || !d.Ports[0].HostIP.Is6() {
		t.Errorf("%+v %v", d, err)
	}

	_, err = attachTo("e", []engine.PortRequest{{
		Port:   web,
		First:  28102,
		Last:   28102,
		HostIP: netip.IPv6Unspecified(),
	}}, engine.EndpointRequest{Network: "four"})
	const message = "cannot publish port 80/tcp at ::, because the container has no IPv6 address: " +
		"put it on a network with IPv6"
	if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), message) {
		t.Errorf("IPv6 port for an IPv4-only container: %v", err)
	}
}
