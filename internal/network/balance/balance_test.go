package balance

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/test/need"
)

var addr, addrPort = netip.MustParseAddr, netip.MustParseAddrPort

// alone returns a host outside a swarm.
func alone() State {
	subnets := [2]BridgeSubnet{{Prefix: prefix("172.18.0.0/16"), Masquerade: true}}
	return State{Bridge: "shoal-gw", Tunnel: "shoal-vx", Bridges: []Bridge{{Name: "shoal-gw", Subnets: subnets}}}
}

// withNetworks returns a host with every kind of bridge and host port, in both families.
func withNetworks() State {
	s := alone()
	s.Bridges[0].Subnets[1] = BridgeSubnet{Prefix: prefix("fd01::/64"), Masquerade: true}
	s.Bridges = append(s.Bridges,
		Bridge{Name: "shoal-next", ICC: true, Subnets: [2]BridgeSubnet{ // its subnets touch the first bridge's
			{Prefix: prefix("172.19.0.0/16"), Masquerade: true, Source: addr("192.0.2.9")},
			{Prefix: prefix("fd01:0:0:1::/64"), Masquerade: true, Source: addr("2001:db8::9")},
		}},
		Bridge{Name: "fifteen-letters", Internal: true, Subnets: [2]BridgeSubnet{{Prefix: prefix("172.20.0.64/27")}}},
		Bridge{Name: "shoal-open", Trusted: "eth1:eth2:eth1", Subnets: [2]BridgeSubnet{
			{Prefix: prefix("172.21.0.0/24"), Routed: true},
			{Prefix: prefix("fd02::/61"), Unprotected: true},
		}})
	s.Published = []PublishedPort{
		{"tcp", addr("0.0.0.0"), 80, addrPort("172.18.0.2:8080")},
		{"sctp", addr("0.0.0.0"), 80, addrPort("172.18.0.2:9")},
		{"udp", addr("192.0.2.1"), 53, addrPort("172.18.0.3:5353")},
		{"tcp", addr("::"), 80, addrPort("[fd01::2]:8080")},
		{"tcp", addr("2001:db8::1"), 65535, addrPort("[fd01::2]:1")},
	}
	s.Direct = []DirectPort{{"tcp", addrPort("172.21.0.2:80")}, {"udp", addrPort("[fd02::2]:81")}}
	return s
}

// joined returns s in a swarm of three nodes, whose addresses follow underlay. Encrypted tunnels bypass the rules.
func joined(s State, subnet, subnet6, underlay string, encrypted bool) State {
	m := &network.Ingress{Subnet: prefix(subnet), HostAddrs: []netip.Addr{addr("198.51.100.1"), addr("2001:db8:1::1")}}
	if subnet6 != "" {
		m.Subnet6 = prefix(subnet6)
	}

	var tasks []netip.Addr
	own, outer := m.Subnet.Addr(), addr(underlay)
	for i, index := range []uint16{1, 258, 65535} {
		own, outer = own.Next().Next(), outer.Next()
		m.Nodes = append(m.Nodes, network.Node{ID: fmt.Sprint(i), Index: index, Underlay: outer, Addr: own})
		m.Nodes[i].HasIPv6 = true
		tasks = append(tasks, own.Next())
		m.Endpoints = append(m.Endpoints, network.Endpoint{Addr: own.Next(), NodeID: fmt.Sprint(i)})
		if !encrypted {
			s.Tunnels = append(s.Tunnels, Tunnel{4096, outer}, Tunnel{0xfedcba - uint32(i), outer})
		}
	}

	at := []netip.Prefix{prefix("192.0.2.0/25"), prefix("203.0.113.7/32")}
	m.Ports = []network.Port{
		port("sctp", 9, 9, tasks, nil),
		port("tcp", 80, 8080, tasks, nil),
		port("tcp", 81, 80, nil, nil),
		port("tcp", 82, 80, tasks[1:], &cluster.Publishing{Sticky: true}),
		port("tcp", 83, 80, tasks[2:], &cluster.Publishing{Masquerade: true, At: at}),
		port("udp", 5000, 6000, tasks[:1], nil),
		port("udp", 5001, 6001, tasks[:1], nil),
		port("udp", 5002, 53, tasks[:1], nil),
	}

	s.MTU, s.TunnelPort, s.Mesh, s.Mesh6 = 1450, 4790, m, m.IPv6()
	s.Self = m.Nodes[1].Addr
	return s
}

func port(protocol string, published, target uint16, tasks []netip.Addr, options *cluster.Publishing) network.Port {
	p := network.Port{Protocol: protocol, Published: published, Publishing: options}
	for _, a := range tasks {
		p.Backends = append(p.Backends, network.Backend{Addr: a, Port: target})
	}
	return p
}

func everything() State {
	return joined(withNetworks(), "10.0.0.0/20", "fd78::/64", "192.0.2.0", false)
}

// withLists returns s with the given lists, beside some that admit nothing.
func withLists(s State, from reach.Sources, egress string) State {
	s.PortLists = []network.PortList{
		{Port: cluster.HostPort{Protocol: "tcp", Port: 80}, From: from},
		{Port: cluster.HostPort{Protocol: "udp", Port: 5001}, From: reach.Nobody},
		{Port: cluster.HostPort{Protocol: "tcp", Port: 443}, From: from, IsListener: true},
	}

	e, _ := reach.ParseEgress(egress)
	s.Egress = []EgressLimit{{addr("172.18.0.2"), e}, {addr("172.18.0.3"), &reach.Egress{}}, {addr("fd01::2"), e}}
	return s
}

func states() map[string]State {
	return map[string]State{
		"alone":              alone(),
		"networks":           withNetworks(),
		"swarm":              joined(alone(), "10.0.0.0/24", "", "192.0.2.0", false),
		"encrypted":          joined(alone(), "10.0.0.0/24", "", "192.0.2.0", true),
		"IPv6 between nodes": joined(alone(), "10.0.0.0/24", "fd78::/64", "2001:db8::", false),
		"everything":         everything(),
	}
}

func compare(t *testing.T, want, got listing) {
	t.Helper()
	if len(got["code ip forward"]) == 0 {
		t.Fatalf("the listing has no instructions: %v", slices.Sorted(maps.Keys(got)))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestRulesAreTheOracles(t *testing.T) {
	for name, s := range states() {
		t.Run(name, func(t *testing.T) {
			oracle, h := newHost(t), newHost(t)
			oracle.load(render(s))
			oracle.load(renderChanges(s))
			h.apply(s)
			compare(t, oracle.list(), h.list())
		})
	}
}

// People save their own firewall with "nft list ruleset", and nft loads all of that or nothing.
func TestNftLoadsWhatItLists(t *testing.T) {
	h := newHost(t)
	h.apply(withLists(everything(), "cloudflare", "public, 0.0.0.0/0:53, [fd00::/8]:80-90/tcp"))
	newHost(t).load(h.run("", "nft", "list", "ruleset"))
}

// changed returns s with a difference in each set that is updated in place.
func changed(s State) State {
	m := *s.Mesh
	m.Nodes, m.HostAddrs = slices.Clone(m.Nodes[1:]), nil
	m.Nodes[0].Index, m.Nodes[1].Index = m.Nodes[1].Index, m.Nodes[0].Index
	tasks := []netip.Addr{m.Endpoints[1].Addr, m.Endpoints[2].Addr}
	m.Ports = []network.Port{
		port("sctp", 9, 9, nil, nil),
		port("tcp", 80, 8080, tasks, &cluster.Publishing{Masquerade: true}),
		port("tcp", 81, 80, tasks[1:], nil),
		port("tcp", 83, 80, tasks, &cluster.Publishing{At: []netip.Prefix{prefix("2001:db8::/32")}}),
		port("udp", 5001, 6001, tasks[:1], nil),
		port("udp", 5002, 54, tasks[:1], nil),
	}

	s.Mesh, s.Mesh6 = &m, m.IPv6()
	s.Tunnels, s.Direct, s.Published = s.Tunnels[2:], s.Direct[1:], slices.Clone(s.Published[1:])
	s.Published[1].To = addrPort("172.18.0.4:53")
	return s
}

func TestAnUpdateGivesTheRulesOfAFreshLoad(t *testing.T) {
	h := newHost(t)
	h.apply(everything())
	table := h.run("", "nft", "-a", "list", "tables")

	for _, s := range []State{
		withLists(everything(), "private", "public"),
		withLists(changed(everything()), "192.0.2.7", "10.0.0.5:5432"),
		changed(everything()),
		everything(),
	} {
		fresh := newHost(t)
		fresh.apply(s)
		h.apply(s)
		compare(t, fresh.list(), h.list())
	}

	if got := h.run("", "nft", "-a", "list", "tables"); got != table {
		t.Errorf("the tables were replaced: got %s, want %s", got, table)
	}
}

// A starting daemon changes containers' ports in the tables of the one before it, which may be of another version.
func TestVersionsTakeOverFromEachOther(t *testing.T) {
	before := everything()
	starting := withNetworks()
	starting.Published, starting.Bridges = starting.Published[1:], starting.Bridges[:3]
	after := before
	after.Published, after.Bridges = starting.Published, starting.Bridges

	fresh := newHost(t)
	fresh.apply(after)
	want := fresh.list()

	t.Run("upgrade", func(t *testing.T) {
		h := newHost(t)
		h.load(render(before))
		h.must(h.ApplyHostRules(t.Context(), starting))
		h.load(renderChanges(after))
		compare(t, want, h.list())

		h.apply(after)
		compare(t, want, h.list())
	})
	t.Run("rollback", func(t *testing.T) {
		h := newHost(t)
		h.apply(before)
		h.load(renderHostUpdate(starting))
		compare(t, want, h.list())
	})
	t.Run("lists stay, and egress follows the containers", func(t *testing.T) {
		h, fresh := newHost(t), newHost(t)
		h.apply(withLists(before, "private", "public"))

		starting, after := withLists(starting, reach.Nobody, "public"), withLists(after, "private", "public")
		starting.Egress[0].Source = addr("172.18.0.9")
		after.Egress = starting.Egress
		h.must(h.ApplyHostRules(t.Context(), starting))
		fresh.apply(after)
		compare(t, fresh.list(), h.list())
	})
	t.Run("a table and sets are missing", func(t *testing.T) {
		h := newHost(t)
		h.load(render(alone()) + "\nflush chain ip shoal egress\ndelete map ip shoal sources")
		h.must(h.ApplyHostRules(t.Context(), starting))

		got := h.list()
		for _, key := range []string{"map ip sources", "map ip6 published", "code ip6 forward"} {
			if !slices.Equal(got[key], want[key]) {
				t.Errorf("%s: got %v, want %v", key, got[key], want[key])
			}
		}
	})
}

func TestCountersOutlastARewrite(t *testing.T) {
	h, s := newHost(t), everything()
	h.load(render(s))
	h.load("add element ip shoal connections { 10.0.0.3 counter packets 7 bytes 420 expires 5m }\n" +
		"add element ip shoal connections { 10.0.0.5 counter packets 1 bytes 60 timeout 1h }\n" + // no rule adds this
		"add element ip6 shoal connections { fd78::3 counter packets 2 bytes 160 }")

	for range 2 {
		h.Invalidate()
		h.apply(s)
		got, err := h.Connections()
		if want := map[netip.Addr]uint64{addr("10.0.0.3"): 9}; err != nil || !maps.Equal(got, want) {
			t.Fatalf("got %v, %v, want %v", got, err, want)
		}
	}

	if got := h.run("", "nft", "list set ip shoal connections"); !strings.Contains(got, "bytes 420 expires 4m") {
		t.Errorf("got %s, want an element that expires in less than 5m", got)
	}
}

func TestAKernelWithoutTheEgressHook(t *testing.T) {
	h := newHost(t)
	h.apply(alone())
	want := h.list()

	defer func(was uint32) { egressHook = was }(egressHook)
	egressHook = unix.NF_NETDEV_NUMHOOKS // what the egress hook is to Linux 5.15
	if err := h.Apply(t.Context(), everything()); !errors.Is(err, ErrNoEgressHook) {
		t.Errorf("got %v, want %v", err, ErrNoEgressHook)
	}

	compare(t, want, h.list())
}

// large returns a swarm whose sets and transaction are each far beyond netlink's usual limits.
func large(services int) State {
	s := joined(alone(), "10.0.0.0/12", "fd78::/64", "192.0.2.0", false)
	m := s.Mesh
	m.Ports = nil

	var tasks []netip.Addr
	for a := addr("10.1.0.0"); len(tasks) < 5000; a = a.Next() {
		tasks = append(tasks, a)
		m.Endpoints = append(m.Endpoints, network.Endpoint{Addr: a, NodeID: "0"})
		s.Tunnels = append(s.Tunnels, Tunnel{4097, a})
	}

	m.Ports = append(m.Ports, port("tcp", 80, 80, tasks, nil))
	for i := range services {
		m.Ports = append(m.Ports, port("tcp", uint16(1000+i), 80, tasks[1+i:3+i], nil))
	}

	for i := range uint16(10000) {
		m.Ports = append(m.Ports, port("udp", 10000+i, 20000+i, tasks[:2], nil))
	}

	s.Mesh6 = m.IPv6()
	return s
}

func TestALargeRuleset(t *testing.T) {
	h := newHost(t)
	h.apply(joined(alone(), "10.0.0.0/12", "fd78::/64", "192.0.2.0", false))
	for _, s := range []State{large(1000), large(500)} {
		h.apply(s)
	}

	for object, want := range map[string]int{"map ip6 shoal ports": 10501, "chain ip6 shoal tcp-80": 5000} {
		_, elements, _ := strings.Cut(h.run("", "nft", "list "+object), " { ")
		if got := strings.Count(elements, " : "); got != want {
			t.Errorf("%s has %d elements, want %d", object, got, want)
		}
	}
}

// Debian 11's nft aborts on types that it does not know, and with it every tool that lists the host's firewall.
func TestAnOldNftListsTheRules(t *testing.T) {
	h := newHost(t)
	root, _ := filepath.Abs("../../../bin/old-nft")
	libraries, _ := filepath.Glob(root + "/usr/lib/*-linux-gnu")
	if _, err := os.Stat(root); err != nil || len(libraries) != 1 {
		need.Missing(t, "needs bin/old-nft: run make bin/old-nft")
	}

	h.apply(withLists(everything(), "cloudflare", "public, 10.0.0.5:80-90"))
	h.load("add element ip shoal connections { 10.0.0.3 counter packets 7 bytes 420 }")
	nft := []string{"env", "LD_LIBRARY_PATH=" + libraries[0], root + "/usr/sbin/nft"}
	if got := h.run("", append(nft, "--version")...); !strings.Contains(got, "v0.9.8") {
		t.Fatalf("got %s, want 0.9.8", got)
	}

	for _, options := range []string{"-a", "-j", "-jt"} {
		got := h.run("", slices.Concat(nft, []string{options, "list", "ruleset"})...)
		if !strings.Contains(got, "senders") || !strings.Contains(got, "peers") || strings.Contains(got, "invalid") {
			t.Errorf("nft %s lists:\n%s", options, got)
		}
	}
}
