package balance

import (
	"net/netip"
	"testing"

	"shoal.dev/shoal/internal/network"
)

func TestABackendCostsTheSameAmongMoreNodes(t *testing.T) {
	allocations := func(nodes int) float64 {
		before := network.Ingress{Ports: []network.Port{{Protocol: "tcp", Published: 80}}}
		for i := range nodes {
			addr := netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})
			before.Nodes = append(before.Nodes, network.Node{Index: uint16(i + 1), Addr: addr, Underlay: addr})
		}

		after := before
		backends := []network.Backend{{Addr: netip.MustParseAddr("10.1.0.1"), Port: 80}}
		after.Ports = []network.Port{{Protocol: "tcp", Published: 80, Backends: backends}}
		return testing.AllocsPerRun(5, func() { difference(State{Mesh: &before}, State{Mesh: &after}) })
	}

	if small, large := allocations(200), allocations(2000); large > 1.1*small {
		t.Errorf("got %v allocations among 2,000 nodes, want about the %v among 200", large, small)
	}
}
