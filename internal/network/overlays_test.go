package network

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func overlayNetwork(id, subnet, vni string) *cluster.Network {
	n := &cluster.Network{}
	n.ID, n.Spec.Name = id, "name-of-"+id
	n.DriverState.Options = map[string]string{cluster.OptionVNI: vni, "com.docker.network.driver.mtu": "1400"}
	n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: netip.MustParsePrefix(subnet)}}}
	return n
}

func withAddr(t *cluster.Task, networkID, addr string, slot int) *cluster.Task {
	t.Slot, t.ServiceName = slot, t.ServiceID+"-name"
	t.NetworksAttachments = append(t.NetworksAttachments, swarm.NetworkAttachment{
		Network: swarm.Network{ID: networkID}, Addresses: []netip.Prefix{netip.MustParsePrefix(addr + "/24")},
	})
	return t
}

func serviceOn(id, networkID, vip string, aliases ...string) *cluster.Service {
	s := &cluster.Service{}
	s.ID, s.Spec.Name = id, id+"-Name"
	s.Spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: networkID, Aliases: aliases}}
	if vip != "" {
		s.Endpoint.VirtualIPs = []swarm.EndpointVirtualIP{{
			NetworkID: networkID,
			Addr:      netip.MustParsePrefix(vip + "/24"),
		}}
	}

	return s
}

func addrs(list ...string) []netip.Addr {
	var out []netip.Addr
	for _, a := range list {
		out = append(out, netip.MustParseAddr(a))
	}
	return out
}

func TestDeriveOverlays(t *testing.T) {
	const run, ready, shut = swarm.TaskStateRunning, swarm.TaskStateReady, swarm.TaskStateShutdown
	ingress := ingressNetwork()
	ingress.Spec.Ingress = true
	in := Input{
		Port: 4789,
		Nodes: []*cluster.Node{node("n1", 1, swarm.NodeStateReady), node("n2", 2, swarm.NodeStateReady),
			node("down", 3, swarm.NodeStateDown)},
		Services: []*cluster.Service{
			serviceOn("web", "a", "10.1.0.2", "www", "www"), serviceOn("rr", "a", ""),
			serviceOn("none", "a", "10.1.0.3"), serviceOn("other", "b", "10.2.0.2"),
		},
		Tasks: []*cluster.Task{
			withAddr(task("t1", "web", "n1", "", run, run), "a", "10.1.0.11", 1),
			withAddr(task("t2", "web", "n2", "", run, run), "a", "10.1.0.10", 2),
			withAddr(task("t3", "web", "n2", "", run, shut), "a", "10.1.0.12", 3),      // shutting down
			withAddr(task("t4", "web", "down", "", run, run), "a", "10.1.0.13", 4),     // its node is down
			withAddr(task("t5", "web", "n2", "", shut, shut), "a", "10.1.0.14", 5),     // exited
			withAddr(task("t6", "web", "n1", "", ready, run), "a", "10.1.0.15", 6),     // not running yet
			withAddr(task("t7", "rr", "n1", "", run, run), "a", "10.1.0.20", 0),        // of a global service
			withAddr(task("t8", "other", "", "", run, run), "b", "10.2.0.9", 1),        // without a node
			withAddr(task("t9", "gone", "n2", "", run, run), "a", "10.1.0.30", 1),      // of a service that is removed
			withAddr(task("ta", "web", "n1", "", run, run), "ingress", "10.0.0.40", 9), // only on the mesh
		},
	}
	got := DeriveOverlays(in, []*cluster.Network{overlayNetwork("b", "10.2.0.0/24", "4098"),
		overlayNetwork("a", "10.1.0.0/24", "4097"), ingress})
	want := []*Overlay{{
		ID:      "a",
		Name:    "name-of-a",
		Subnets: []Subnet{{netip.MustParsePrefix("10.1.0.0/24"), netip.MustParseAddr("10.1.0.1")}},
		VNI:     4097,
		Port:    4789,
		MTU:     1400,
		Peers: []Peer{
			{NodeID: "down", Underlay: netip.MustParseAddr("192.0.2.3")},
			{NodeID: "n1", Underlay: netip.MustParseAddr("192.0.2.1")},
			{NodeID: "n2", Underlay: netip.MustParseAddr("192.0.2.2")},
		},
		Endpoints: []Endpoint{
			{Addr: netip.MustParseAddr("10.1.0.10"), NodeID: "n2"},
			{Addr: netip.MustParseAddr("10.1.0.11"), NodeID: "n1"},
			{Addr: netip.MustParseAddr("10.1.0.12"), NodeID: "n2"},
			{Addr: netip.MustParseAddr("10.1.0.13"), NodeID: "down", Lost: true},
			{Addr: netip.MustParseAddr("10.1.0.15"), NodeID: "n1"},
			{Addr: netip.MustParseAddr("10.1.0.20"), NodeID: "n1"},
			{Addr: netip.MustParseAddr("10.1.0.30"), NodeID: "n2"},
		},
		VIPs: []VIP{{
			Addr:     netip.MustParseAddr("10.1.0.2"),
			Backends: addrs("10.1.0.10", "10.1.0.11"),
		}, {Addr: netip.MustParseAddr("10.1.0.3")}},
		Names: []Name{
			{"gone-name.1.t9", addrs("10.1.0.30"), false},
			{"none-name", addrs("10.1.0.3"), false},
			{"rr-name", addrs("10.1.0.20"), true},
			{"rr-name.n1.t7", addrs("10.1.0.20"), false},
			{"tasks.none-name", nil, true},
			{"tasks.rr-name", addrs("10.1.0.20"), true},
			{"tasks.web-name", addrs("10.1.0.10", "10.1.0.11"), true},
			{"tasks.www", addrs("10.1.0.10", "10.1.0.11"), true},
			{"web-name", addrs("10.1.0.2"), false},
			{"web-name.1.t1", addrs("10.1.0.11"), false},
			{"web-name.2.t2", addrs("10.1.0.10"), false},
			{"www", addrs("10.1.0.2"), true},
		},
	}}
	if d := cmp.Diff(want, got, byValue); d != "" {
		t.Error(d)
	}

	again := DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "4097")})
	if !again[0].Equal(got[0]) {
		t.Error("the same records gave another network")
	}

	in.Tasks[0].DesiredState = shut
	if DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "4097")})[0].Equal(got[0]) {
		t.Error("stopping a task changed nothing")
	}
}

// TestHostNames checks that a task's hostname resolves, but never shadows a service.
func TestHostNames(t *testing.T) {
	const run = swarm.TaskStateRunning
	in := Input{
		Nodes:    []*cluster.Node{node("n1", 1, swarm.NodeStateReady)},
		Services: []*cluster.Service{serviceOn("db", "a", "10.1.0.2"), serviceOn("web", "a", "10.1.0.3")},
	}
	for i, host := range []string{"DB-{{.Task.Slot}}", "DB-{{.Task.Slot}}", "web-name", "{{.Broken", "twin", "twin"} {
		tsk := withAddr(task(string(rune('a'+i)), "db", "n1", "", run, run), "a", "10.1.0.1"+string(rune('0'+i)), i+1)
		tsk.Spec.ContainerSpec = &swarm.ContainerSpec{Hostname: host}
		tsk.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: "0123456789a" + string(rune('a'+i)) + "beyond"}
		in.Tasks = append(in.Tasks, tsk)
	}

	got := map[string][]netip.Addr{}
	for _, n := range DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "4097")})[0].Names {
		got[n.Name] = n.Addrs
	}

	for name, want := range map[string][]netip.Addr{
		"db-1": addrs("10.1.0.10"), "db-2": addrs("10.1.0.11"), "web-name": addrs("10.1.0.3"), "twin": addrs("10.1.0.14", "10.1.0.15"),
		"0123456789aa": addrs("10.1.0.10"), "{{.broken": nil, "": nil,
	} {
		if d := cmp.Diff(want, got[name], byValue); d != "" {
			t.Errorf("%q: %s", name, d)
		}
	}
}

// TestAttachments checks that a plain container's first name is canonical and the others are aliases.
func TestAttachments(t *testing.T) {
	attachment := withAddr(task("t1", "", "n1", "", swarm.TaskStateRunning, swarm.TaskStateRunning),
		"a", "10.1.0.11", 0)
	attachment.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: "c"}
	attachment.Spec.Networks = []swarm.NetworkAttachmentConfig{{Target: "a", Aliases: []string{"Box", "alias"}}}
	in := Input{Nodes: []*cluster.Node{node("n1", 1, swarm.NodeStateReady)}, Tasks: []*cluster.Task{attachment}}
	got := DeriveOverlays(in, []*cluster.Network{overlayNetwork("a", "10.1.0.0/24", "4097")})
	at := addrs("10.1.0.11")
	d := cmp.Diff([]Name{{"alias", at, true}, {"box", at, false}}, got[0].Names, byValue)
	if d != "" || len(got[0].Endpoints) != 1 {
		t.Error(d, got[0].Endpoints)
	}
}

// TestEncryptedOverlay checks that nodes without a key are left out, so that they are never sent plaintext.
func TestEncryptedOverlay(t *testing.T) {
	const run = swarm.TaskStateRunning
	can, cannot := node("can", 1, swarm.NodeStateReady), node("cannot", 2, swarm.NodeStateReady)
	can.Encryption = cluster.Encryption{Key: "key", Port: 7946}
	in := Input{Nodes: []*cluster.Node{can, cannot}, Tasks: []*cluster.Task{
		withAddr(task("t1", "web", "can", "", run, run), "a", "10.1.0.11", 1),
		withAddr(task("t2", "web", "cannot", "", run, run), "a", "10.1.0.12", 2),
	}}
	n := overlayNetwork("a", "10.1.0.0/24", "4097")
	n.DriverState.Options["encrypted"] = ""
	got := DeriveOverlays(in, []*cluster.Network{n})[0]
	if d := cmp.Diff([]Peer{{
		NodeID:   "can",
		Underlay: netip.MustParseAddr("192.0.2.1"),
		WireGuard: WireGuardIdentity{
			Index: 1,
			Key:   "key",
			Port:  7946,
		},
	}}, got.Peers, byValue); d != "" || !got.Encrypted || len(got.Endpoints) != 1 {
		t.Error(d, got)
	}
}

// TestFamilies checks that on a dual-stack network names resolve in both families and each VIP has backends of its
// own family.
func TestFamilies(t *testing.T) {
	const run = swarm.TaskStateRunning
	n := overlayNetwork("a", "fd01::/64", "4097")
	n.IPAMOptions.Configs = append(n.IPAMOptions.Configs,
		swarm.IPAMConfig{Subnet: netip.MustParsePrefix("10.1.0.0/24")})
	web := serviceOn("web", "a", "10.1.0.2")
	web.Endpoint.VirtualIPs = append(web.Endpoint.VirtualIPs, swarm.EndpointVirtualIP{
		NetworkID: "a",
		Addr:      netip.MustParsePrefix("fd01::2/64"),
	})
	one := withAddr(task("t1", "web", "n1", "", run, run), "a", "10.1.0.11", 1)
	one.NetworksAttachments[0].Addresses = append(one.NetworksAttachments[0].Addresses,
		netip.MustParsePrefix("fd01::11/64"))
	got := DeriveOverlays(Input{
		Nodes:    []*cluster.Node{node("n1", 1, swarm.NodeStateReady)},
		Services: []*cluster.Service{web},
		Tasks:    []*cluster.Task{one},
	}, []*cluster.Network{n})
	if len(got) != 1 {
		t.Fatalf("%+v", got)
	}

	o := got[0]
	if d := cmp.Diff([]Subnet{
		{netip.MustParsePrefix("10.1.0.0/24"), netip.MustParseAddr("10.1.0.1")},
		{netip.MustParsePrefix("fd01::/64"), netip.MustParseAddr("fd01::1")},
	}, o.Subnets, byValue); d != "" {
		t.Error(d)
	}

	if d := cmp.Diff([]Endpoint{{
		Addr:   addrs("10.1.0.11")[0],
		Addr6:  addrs("fd01::11")[0],
		NodeID: "n1",
	}}, o.Endpoints, byValue); d != "" {
		t.Error(d)
	}

	if d := cmp.Diff([]VIP{
		{Addr: addrs("10.1.0.2")[0], Backends: addrs("10.1.0.11")},
		{Addr: addrs("fd01::2")[0], Backends: addrs("fd01::11")},
	}, o.VIPs, byValue); d != "" {
		t.Error(d)
	}

	if d := cmp.Diff([]Name{
		{"tasks.web-name", addrs("10.1.0.11", "fd01::11"), true},
		{"web-name", addrs("10.1.0.2", "fd01::2"), false},
		{"web-name.1.t1", addrs("10.1.0.11", "fd01::11"), false},
	}, o.Names, byValue); d != "" {
		t.Error(d)
	}
}

func TestKeepsBackendsOf(t *testing.T) {
	addr := func(n byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, n}) }
	vip := func(n byte, backends ...byte) VIP {
		v := VIP{Addr: addr(n)}
		for _, b := range backends {
			v.Backends = append(v.Backends, addr(b))
		}
		return v
	}
	sticky := vip(2, 11, 13)
	sticky.Sticky = true

	old := &Overlay{VIPs: []VIP{vip(2, 11, 13)}}
	for name, tc := range map[string]struct {
		vips []VIP
		want bool
	}{
		"same":             {old.VIPs, true},
		"new backend":      {[]VIP{vip(2, 11, 12, 13)}, true},
		"new service":      {[]VIP{vip(1), vip(2, 11, 13)}, true},
		"replaced backend": {[]VIP{vip(2, 11, 12)}, false},
		"replaced service": {[]VIP{vip(1, 11, 13)}, false},
		"now sticky":       {[]VIP{sticky}, false},
	} {
		if got := (&Overlay{VIPs: tc.vips}).KeepsBackendsOf(old); got != tc.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
