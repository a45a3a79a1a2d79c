package network_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/internal/network"
)

func TestDifferences(t *testing.T) {
	const noGap = " Gap:{Start:0 Length:0s InternalLength:0s}"

	a := netip.MustParseAddr
	want := network.Desired{
		Version: 7, Self: "n1",
		Ingress: &network.Ingress{
			VNI:  4096,
			Port: 4789,
			Nodes: []network.Node{{
				ID:       "n1",
				Index:    1,
				Addr:     a("10.0.0.2"),
				Underlay: a("192.0.2.1"),
			}},
			Ports: []network.Port{{
				Protocol:  "tcp",
				Published: 80,
				Backends:  []network.Backend{{Addr: a("10.0.0.5"), Port: 8080}},
			}},
		},
		Overlays: []*network.Overlay{
			{
				ID:   "a",
				Name: "shop",
				VNI:  4097,
				Endpoints: []network.Endpoint{
					{Addr: a("10.0.1.3"), NodeID: "n1"},
					{Addr: a("10.0.1.4"), NodeID: "n2"},
				},
				Names: []network.Name{},
			},
			{ID: "b", Name: "back", VNI: 4098},
		},
	}
	have := network.Desired{
		Version: 5, Self: "n1",
		Ingress: &network.Ingress{
			VNI:   4096,
			Port:  4789,
			Nodes: want.Ingress.Nodes,
			Ports: []network.Port{{Protocol: "tcp", Published: 80}},
		},
		Overlays: []*network.Overlay{
			{
				ID:   "a",
				Name: "shop",
				VNI:  4099,
				Endpoints: []network.Endpoint{
					{Addr: a("10.0.1.3"), NodeID: "n2"},
					{Addr: a("10.0.1.5"), NodeID: "n2"},
				},
			},
			{ID: "c", Name: "old"},
		},
	}
	if got := network.Differences(want, want); len(got) > 0 {
		t.Errorf("differences between equal states: %v", got)
	}

	bare := want
	bare.Overlays = []*network.Overlay{{
		ID:        "a",
		Name:      "shop",
		VNI:       4097,
		Endpoints: want.Overlays[0].Endpoints,
	}, want.Overlays[1]}
	if got := network.Differences(want, bare); len(got) > 0 {
		t.Errorf("differences between empty states: %v", got)
	}

	mesh := *want.Ingress
	mesh.Ports = slices.Clone(mesh.Ports)
	mesh.Ports[0].ServiceID, mesh.Ports[0].Target = "web", 8080
	withTargets := want
	withTargets.Ingress = &mesh
	if got := network.Differences(withTargets, want); len(got) > 0 {
		t.Errorf("differences for a node of 0.7.0: %v", got)
	}

	var got []string
	for _, f := range network.Differences(want, have) {
		got = append(got, f.Network+" "+f.What)
	}

	if d := cmp.Diff([]string{
		"ingress port 80/tcp: the cluster state has {Protocol:tcp Published:80 Backends:[{Addr:10.0.0.5 Port:8080}] Publishing:no labels" + noGap +
			"}, the node received {Protocol:tcp Published:80 Backends:[] Publishing:no labels" + noGap + "}",
		"a settings of a: the cluster state has {ID:a Name:shop Subnets:[] VNI:4097 Port:0 MTU:0 Internal:false Encrypted:false Switch:0 Peers:[] Endpoints:[] VIPs:[] TaskGaps:[] Sleepers:[] Names:[]}," +
			" the node received {ID:a Name:shop Subnets:[] VNI:4099 Port:0 MTU:0 Internal:false Encrypted:false Switch:0 Peers:[] Endpoints:[] VIPs:[] TaskGaps:[] Sleepers:[] Names:[]}",
		"a address 10.0.1.3: the cluster state has 10.0.1.3 on n1, the node received 10.0.1.3 on n2",
		"a address 10.0.1.4: the cluster state has 10.0.1.4 on n2, the node received nothing",
		"a address 10.0.1.5: the cluster state has nothing, the node received 10.0.1.5 on n2",
		"b the node has not received this network",
		"c the node has received this network but has no task on it",
	}, got); d != "" {
		t.Error(d)
	}

	if got := network.Differences(network.Desired{}, network.Desired{}); len(got) > 0 {
		t.Errorf("outside a swarm: %v", got)
	}
}
