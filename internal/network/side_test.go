package network

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestASideTaskHasAnAddressButNoName(t *testing.T) {
	side := withAddr(task("t1", "web", "n1", "", swarm.TaskStateRunning, swarm.TaskStateComplete), "a", "10.1.0.11", 0)
	side.Side = &cluster.Side{Kind: cluster.SideRun}
	in := Input{
		Nodes:    []*cluster.Node{node("n1", 1, swarm.NodeStateReady)},
		Services: []*cluster.Service{serviceOn("web", "a", "10.1.0.2")},
		Tasks:    []*cluster.Task{side},
	}

	got := DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "4097")})[0]
	if len(got.Endpoints) != 1 || len(got.VIPs[0].Backends) > 0 {
		t.Errorf("got the endpoints %v and the VIPs %v, want one endpoint and no backend", got.Endpoints, got.VIPs)
	}
	for _, name := range got.Names {
		if len(name.Addrs) > 0 && name.Addrs[0] == got.Endpoints[0].Addr {
			t.Errorf("%s resolves to the side task", name.Name)
		}
	}
}
