package network

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	mobynet "github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

var byValue = cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})

func ingressNetwork() *cluster.Network {
	n := &cluster.Network{}
	n.ID = "ingress"
	n.DriverState.Options = map[string]string{cluster.OptionVNI: "4096"}
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix("10.0.0.0/24")}}}
	return n
}

func node(id string, index uint16, state swarm.NodeState) *cluster.Node {
	n := &cluster.Node{Index: index, IngressAddr: netip.AddrFrom4([4]byte{10, 0, 0, byte(index)})}
	n.ID, n.Status.State, n.Status.Addr = id, state, fmt.Sprintf("192.0.2.%d", index)
	return n
}

func task(id, service, node, addr string, state, desired swarm.TaskState) *cluster.Task {
	t := &cluster.Task{}
	t.ID, t.ServiceID, t.NodeID, t.Status.State, t.DesiredState = id, service, node, state, desired
	if addr != "" {
		a := swarm.NetworkAttachment{Addresses: []netip.Prefix{netip.MustParsePrefix(addr + "/24")}}
		a.Network.ID = "ingress"
		t.NetworksAttachments = []swarm.NetworkAttachment{a}
	}
	return t
}

func service(id string, ports ...swarm.PortConfig) *cluster.Service {
	s := &cluster.Service{}
	s.ID, s.Endpoint.Ports = id, ports
	return s
}

func published(protocol string, target, port uint32) swarm.PortConfig {
	return swarm.PortConfig{
		Protocol:      mobynet.IPProtocol(protocol),
		TargetPort:    target,
		PublishedPort: port,
		PublishMode:   swarm.PortConfigPublishModeIngress,
	}
}

func TestDerive(t *testing.T) {
	const run, ready, shut = swarm.TaskStateRunning, swarm.TaskStateReady, swarm.TaskStateShutdown
	in := Input{
		Network: ingressNetwork(), Port: 4789,
		Nodes: []*cluster.Node{
			node("n1", 1, swarm.NodeStateReady), node("n2", 2, swarm.NodeStateDown),
			node("n3", 3, swarm.NodeStateReady),
			node("unnumbered", 0, swarm.NodeStateReady),
		},
		Services: []*cluster.Service{
			service("web", published("tcp", 80, 8080), published("udp", 53, 5353)),
			service("idle", published("", 80, 8081)),
			service("host", swarm.PortConfig{
				Protocol:      "tcp",
				TargetPort:    80,
				PublishedPort: 8082,
				PublishMode:   swarm.PortConfigPublishModeHost,
			}),
		},
		Tasks: []*cluster.Task{
			task("runs", "web", "n1", "10.0.0.11", run, run),
			task("runs-too", "web", "n3", "10.0.0.10", run, run),
			task("of-a-down-node", "web", "n2", "10.0.0.12", run, run),
			task("leaving", "web", "n1", "10.0.0.13", run, shut),
			task("starting", "web", "n1", "10.0.0.14", swarm.TaskStateStarting, run),
			task("waiting", "web", "n1", "10.0.0.15", ready, ready),
			task("ended", "web", "n1", "10.0.0.16", swarm.TaskStateFailed, run),
			task("nowhere", "web", "", "10.0.0.17", swarm.TaskStatePending, run),
			task("addressless", "web", "n1", "", run, run),
			task("of-no-node", "web", "unnumbered", "10.0.0.18", run, run),
		},
	}
	in.Nodes[2].DataPathAddr = netip.MustParseAddr("198.51.100.3")
	addr := netip.MustParseAddr
	in.Network.IPAMOptions.Configs = append(in.Network.IPAMOptions.Configs,
		swarm.IPAMConfig{Subnet: netip.MustParsePrefix("fd07::/64")})
	in.Nodes[0].Addrs = addrs("192.0.2.1", "203.0.113.9", "::1", "2001:db8::1")
	in.Nodes[1].Addrs = []netip.Addr{addr("::1")}
	web := func(port uint16) []Backend { return []Backend{{addr("10.0.0.10"), port}, {addr("10.0.0.11"), port}} }
	want := &Ingress{
		Subnet:  netip.MustParsePrefix("10.0.0.0/24"),
		Subnet6: netip.MustParsePrefix("fd07::/64"),
		VNI:     4096,
		Port:    4789,
		Nodes: []Node{
			{
				ID:       "n1",
				Index:    1,
				Underlay: addr("192.0.2.1"),
				Addr:     addr("10.0.0.1"),
				HasIPv6:  true,
			}, {
				ID:       "n2",
				Index:    2,
				Underlay: addr("192.0.2.2"),
				Addr:     addr("10.0.0.2"),
				HasIPv6:  true,
			},
			{
				ID:       "n3",
				Index:    3,
				Underlay: addr("198.51.100.3"),
				Addr:     addr("10.0.0.3"),
			},
		},
		HostAddrs: addrs("203.0.113.9", "2001:db8::1"),
		Endpoints: []Endpoint{
			{Addr: addr("10.0.0.10"), NodeID: "n3", ServiceID: "web"},
			{Addr: addr("10.0.0.11"), NodeID: "n1", ServiceID: "web"},
			{
				Addr:      addr("10.0.0.12"),
				NodeID:    "n2",
				ServiceID: "web",
				Lost:      true,
			},
			{Addr: addr("10.0.0.13"), NodeID: "n1", ServiceID: "web"},
			{Addr: addr("10.0.0.14"), NodeID: "n1", ServiceID: "web"},
			{Addr: addr("10.0.0.15"), NodeID: "n1", ServiceID: "web"},
			{Addr: addr("10.0.0.18"), NodeID: "unnumbered", ServiceID: "web"},
		},
		Ports: []Port{tcpPort(8080, web(80)...), tcpPort(8081), {Protocol: "udp", Published: 5353, Backends: web(53)}},
	}
	want.Ports[0].ServiceID, want.Ports[0].Target = "web", 80
	want.Ports[1].ServiceID, want.Ports[1].Target = "idle", 80
	want.Ports[2].ServiceID, want.Ports[2].Target = "web", 53
	if d := cmp.Diff(want, Derive(in), byValue); d != "" {
		t.Error(d)
	}
}

// TestDeriveEncrypted checks that an encrypted mesh carries the nodes' keys, omits nodes without one, and has no
// backends on nodes that fail to encrypt.
func TestDeriveEncrypted(t *testing.T) {
	in := Input{
		Network:  ingressNetwork(),
		Port:     4789,
		Services: []*cluster.Service{service("web", published("tcp", 80, 8080))},
	}
	in.Network.DriverState.Options["encrypted"] = ""
	for i, e := range []cluster.Encryption{{Key: "a", Port: 7946}, {},
		{Key: "c", Port: 7947, Failure: "no /dev/net/tun"}} {
		n := node(fmt.Sprintf("n%d", i+1), uint16(i+1), swarm.NodeStateReady)
		n.Encryption = e
		in.Nodes = append(in.Nodes, n)
		in.Tasks = append(in.Tasks,
			task("t"+n.ID, "web", n.ID, fmt.Sprintf("10.0.0.%d", 11+i), swarm.TaskStateRunning, swarm.TaskStateRunning))
	}

	got, addr := Derive(in), netip.MustParseAddr
	want := []Node{
		{
			ID:        "n1",
			Index:     1,
			Underlay:  addr("192.0.2.1"),
			Addr:      addr("10.0.0.1"),
			WireGuard: WireGuardIdentity{1, "a", 7946},
		},
		{
			ID:        "n3",
			Index:     3,
			Underlay:  addr("192.0.2.3"),
			Addr:      addr("10.0.0.3"),
			WireGuard: WireGuardIdentity{3, "c", 7947},
		},
	}
	if d := cmp.Diff(want, got.Nodes, byValue); d != "" || !got.Encrypted {
		t.Error(got.Encrypted, d)
	}

	if d := cmp.Diff([]Backend{{addr("10.0.0.11"), 80}}, got.Ports[0].Backends, byValue); d != "" {
		t.Error(d)
	}
}

func TestDeriveWithoutANetwork(t *testing.T) {
	noVNI, noSubnet, badVNI := ingressNetwork(), ingressNetwork(), ingressNetwork()
	noVNI.DriverState.Options = nil
	noSubnet.IPAMOptions = nil
	badVNI.DriverState.Options = map[string]string{cluster.OptionVNI: "16777216"} // one more than 24 bits hold
	for name, n := range map[string]*cluster.Network{"no network": nil, "no VNI": noVNI, "no subnet": noSubnet, "VNI too large": badVNI} {
		if got := Derive(Input{Network: n}); got != nil {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// inputs generates records that collide on purpose: few addresses, few ports, few services.
func inputs(t *rapid.T) Input {
	in := Input{Network: ingressNetwork(), Port: 4789}
	pick := func(label string, limit int) int { return rapid.IntRange(0, limit).Draw(t, label) }
	if pick("encrypted", 2) == 0 {
		in.Network.DriverState.Options["encrypted"] = ""
	}

	for i := range pick("nodes", 4) {
		n := node(fmt.Sprintf("n%d", i), uint16(i),
			[]swarm.NodeState{swarm.NodeStateReady, swarm.NodeStateDown}[pick("down", 1)])
		n.Encryption = cluster.Encryption{Key: []string{"", "a", "b"}[pick("key", 2)], Port: 7946}
		n.Addrs = addrs([][]string{nil, {"203.0.113.1"}, {"::1", "fd01::1"},
			{"::1", "fd01::1", "fd01::2"}}[pick("own addresses", 3)]...)
		in.Nodes = append(in.Nodes, n)
	}

	for i := range pick("services", 3) {
		s := service(fmt.Sprintf("s%d", i))
		s.Spec.Labels = []map[string]string{nil, nil, {"shoal.sticky": "true"}, {cluster.LabelPublishFrom: "private"},
			{cluster.LabelPublishAddress: "192.0.2.0/30"},
			{cluster.LabelPublishAddress + ".8081": "127.0.0.1"}}[pick("labels", 5)]
		if pick("gap", 2) == 0 {
			s.Gap = someGap
		}
		for range pick("ports", 3) {
			s.Endpoint.Ports = append(s.Endpoint.Ports,
				published([]string{"tcp", "udp", ""}[pick("proto", 2)], uint32(80+pick("target", 1)),
					uint32(8080+pick("port", 3))))
		}

		in.Services = append(in.Services, s)
	}

	states := []swarm.TaskState{swarm.TaskStateRunning, swarm.TaskStateStarting, swarm.TaskStateFailed}
	wants := []swarm.TaskState{swarm.TaskStateRunning, swarm.TaskStateShutdown}
	for i := range pick("tasks", 8) {
		in.Tasks = append(in.Tasks,
			task(fmt.Sprintf("t%d", i), fmt.Sprintf("s%d", pick("service", 3)), fmt.Sprintf("n%d", pick("node", 4)),
				fmt.Sprintf("10.0.0.%d", 10+pick("addr", 9)), states[pick("state", 2)], wants[pick("wants", 1)]))
	}

	return in
}

func TestDeriveIgnoresOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a := inputs(t)
		b := a
		b.Nodes, b.Services, b.Tasks = slices.Clone(a.Nodes), slices.Clone(a.Services), slices.Clone(a.Tasks)
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 1))
		r.Shuffle(len(b.Nodes), func(i, j int) { b.Nodes[i], b.Nodes[j] = b.Nodes[j], b.Nodes[i] })
		r.Shuffle(len(b.Services), func(i, j int) { b.Services[i], b.Services[j] = b.Services[j], b.Services[i] })
		r.Shuffle(len(b.Tasks), func(i, j int) { b.Tasks[i], b.Tasks[j] = b.Tasks[j], b.Tasks[i] })
		if d := cmp.Diff(Derive(a), Derive(b), byValue); d != "" {
			t.Fatal(d)
		}
	})
}

// ingresses generates a random mesh with a random tunnel port, or nil.
func ingresses(t *rapid.T, label string) *Ingress {
	in := inputs(t)
	if rapid.IntRange(0, 5).Draw(t, label+" absent") == 0 {
		in.Network = nil
	}
	in.Port = []uint16{4789, 4790}[rapid.IntRange(0, 1).Draw(t, label+" port")]
	return Derive(in)
}

func TestDeltaRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := ingresses(t, "a"), ingresses(t, "b")
		before, err := store.Marshal(a)
		if err != nil {
			t.Fatal(err)
		}

		d := Diff(a, b)
		wire, err := store.Marshal(d)
		if err != nil {
			t.Fatal(err)
		}

		var received *Delta
		if err := store.Unmarshal(wire, &received); err != nil {
			t.Fatal(err)
		}

		if diff := cmp.Diff(b, received.Apply(a), byValue); diff != "" {
			t.Fatalf("%v: %s", d, diff)
		}

		if after, _ := store.Marshal(a); string(before) != string(after) {
			t.Fatal("Apply changed the state that it was applied to")
		}

		if a.Equal(b) != (d == nil) || !b.Equal(received.Apply(a)) {
			t.Fatalf("Equal is %v, the difference is %v", a.Equal(b), d)
		}

		if Diff(b, b) != nil {
			t.Fatalf("a difference between a state and itself: %v", Diff(b, b))
		}
	})
}

func TestDeltaIsSmall(t *testing.T) {
	mesh := func(backends int) *Ingress {
		in := Input{
			Network:  ingressNetwork(),
			Nodes:    []*cluster.Node{node("n1", 1, swarm.NodeStateReady)},
			Services: []*cluster.Service{service("web", published("tcp", 80, 8080))},
		}
		for i := range backends {
			in.Tasks = append(in.Tasks, task(fmt.Sprintf("t%03d", i), "web", "n1", fmt.Sprintf("10.0.0.%d", 10+i),
				swarm.TaskStateRunning, swarm.TaskStateRunning))
		}

		return Derive(in)
	}
	d := Diff(mesh(100), mesh(99))
	wire, err := store.Marshal(d)
	if err != nil || len(wire) > 120 || len(d.PutEndpoints) != 0 || len(d.DropEndpoints) != 1 || len(d.Ports) != 1 {
		t.Errorf("the delta for one removed task has %d bytes: %v, %v", len(wire), d, err)
	}
}

func tcpPort(published uint16, backends ...Backend) Port {
	return Port{Protocol: "tcp", Published: published, Backends: backends}
}
