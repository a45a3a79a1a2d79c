package local

import (
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// TestConfig checks that a config-only network reserves nothing and passes its settings on.
func TestConfig(t *testing.T) {
	reg := newTestRegistry()
	subnet := network.IPAMConfig{Subnet: prefix("10.9.0.0/24"), IPRange: prefix("10.9.0.128/25")}
	cfg, err := reg.Create(id(1), network.CreateRequest{
		Name:       "cfg",
		Driver:     "bridge",
		ConfigOnly: true,
		IPAM:       ipamOf(subnet),
		Options:    map[string]string{optionMTU: "1400"},
		Labels:     map[string]string{"a": "1", "b": "1"},
	}, UsedSubnets{}, now)
	if err != nil || cfg.Driver != "null" || !cfg.ConfigOnly || len(cfg.IPAM.Config) != 1 {
		t.Fatalf("%+v, %v", cfg, err)
	}

	if _, err := reg.Join(cfg.ID, Endpoint{ID: "e"}, mac); !errdefs.IsPermissionDenied(err) {
		t.Errorf("joining a config-only network: %v", err)
	}

	n, err := reg.Create(id(2), network.CreateRequest{
		Name:       "real",
		Driver:     "bridge",
		ConfigFrom: &network.ConfigReference{Network: "cfg"},
		IPAM:       &network.IPAM{Driver: "default"},
		Labels:     map[string]string{"b": "2"},
	}, UsedSubnets{}, now)
	if err != nil || n.ConfigFrom.Network != "cfg" || n.Subnets()[0] != subnet.Subnet ||
		n.Gateway(shoalnet.IPv4) != addr("10.9.0.1") || n.MTU() != 1400 ||
		n.Labels["a"] != "1" || n.Labels["b"] != "2" {
		t.Errorf("%+v, %v", n, err)
	}

	ep, err := reg.Join(n.ID, Endpoint{ID: "e"}, mac)
	if err != nil || !subnet.IPRange.Contains(ep.Addr) {
		t.Errorf("its first container has %s, %v", ep.Addr, err)
	}

	reg.Leave(n.ID, ep.ID)
	if _, err := reg.Remove("cfg"); !errdefs.IsPermissionDenied(err) || err.Error() != `configuration network "cfg" is in use` {
		t.Errorf("a configuration that is in use: %v", err)
	}

	again := newTestRegistry()
	for _, n := range []Network{cfg, n} { // as after a restart
		if err := again.Add(n); err != nil {
			t.Error(err)
		}
	}

	for _, name := range []string{"real", "cfg"} {
		if _, err := again.Remove(name); err != nil {
			t.Error(err)
		}
	}
}
