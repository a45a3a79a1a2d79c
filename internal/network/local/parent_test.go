package local

import (
	"fmt"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
)

func TestParents(t *testing.T) {
	for name, test := range map[string]struct {
		driver  string
		options map[string]string
		want    string // parent, mode, VLAN, NoEgress
	}{
		"a bridge": {"bridge", nil, "  0 false"},
		"macvlan":  {"macvlan", map[string]string{"parent": "eth0"}, "eth0 bridge 0 false"},
		"ipvlan on a VLAN": {"ipvlan", map[string]string{"parent": "eth0.10", "ipvlan_mode": "l3"},
			"eth0.10 l3 10 false"},
		"macvlan on nothing":  {"macvlan", map[string]string{"macvlan_mode": "vepa"}, "dm-000010000000 vepa 0 true"},
		"ipvlan on nothing":   {"ipvlan", nil, "di-000010000000 l2 0 true"},
		"a name with a point": {"macvlan", map[string]string{"parent": "lan.guests"}, "lan.guests bridge 0 false"},
	} {
		t.Run(name, func(t *testing.T) {
			n, err := newTestRegistry().Create(id(1), network.CreateRequest{
				Name:    "a",
				Driver:  test.driver,
				Options: test.options,
			}, UsedSubnets{}, now)
			if err != nil {
				t.Fatal(err)
			}

			_, vlan := n.VLAN()
			if got := fmt.Sprint(n.Parent(), " ", n.ParentMode(), " ", vlan, " ", n.NoEgress()); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// TestSeveralSubnets checks that macvlan and ipvlan networks may have several subnets, each with its own gateway.
func TestSeveralSubnets(t *testing.T) {
	reg := newTestRegistry()
	n, err := reg.Create(id(1), network.CreateRequest{Name: "a", Driver: "ipvlan", IPAM: ipamOf(
		network.IPAMConfig{Subnet: prefix("10.1.0.0/24")}, network.IPAMConfig{
			Subnet:  prefix("10.2.0.0/24"),
			Gateway: addr("10.2.0.254"),
		},
	)}, UsedSubnets{}, now)
	if err != nil {
		t.Fatal(err)
	}

	ep, err := reg.Join(n.ID, Endpoint{ID: "p", Addr: addr("10.2.0.7")}, mac)
	if err != nil || n.GatewayOf(ep.Addr) != addr("10.2.0.254") || len(ep.MAC) > 0 {
		t.Errorf("%+v by %s, %v", ep, n.GatewayOf(ep.Addr), err)
	}

	if _, err := reg.Join(n.ID, Endpoint{
		ID:  "q",
		MAC: mac(ep.Addr),
	}, mac); !errdefs.IsInvalidArgument(err) || err.Error() != "ipvlan interfaces do not support custom mac address assignment" {
		t.Errorf("with a MAC address of its own: %v", err)
	}

	_, err = reg.Create(id(2), network.CreateRequest{Name: "b", Driver: "macvlan", IPAM: ipamOf(
		network.IPAMConfig{Subnet: prefix("10.3.0.0/24")}, network.IPAMConfig{Subnet: prefix("10.3.0.0/25")},
	)}, UsedSubnets{}, now)
	if !errdefs.IsPermissionDenied(err) {
		t.Errorf("one subnet inside the other: %v", err)
	}
}
