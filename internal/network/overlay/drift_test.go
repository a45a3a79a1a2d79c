package overlay

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	mdns "github.com/miekg/dns"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// unstable matches the parts of a dump that change when an object is recreated: indexes, handles and random names.
var unstable = regexp.MustCompile(`(?m)^(?:[0-9a-f]{2}:){5}[0-9a-f]{2} dev (?:shoal-[0-9a-f]{8}|vxlan0 master br0 permanent).*\n|^\d+: |@if\d+|link-netnsid \d+|shoal-[0-9a-f]{8}\b| # handle \d+|udp dport 53 .*|tcp dport 53 .*|link-netns \S+|set contacted \{(?s:.*?)\n\t\}`)

// transient matches state that the kernel updates asynchronously: carrier flags and learned bridge entries.
var transient = regexp.MustCompile(`(?m)^.* master \S+ \n|linkdown `)

// TestDrift damages the host, a segment and a sandbox in turn. One repair must restore the previous state and leave
// the other namespaces untouched.
func TestDrift(t *testing.T) {
	l := newOverlayLab(t, 2)
	id := l.addOverlay(1)
	ip := netip.MustParseAddr
	join := func(h *labHost, name, addr, ingress string) *labContainer {
		l.change(id, func(o *network.Overlay) {
			o.Endpoints = append(o.Endpoints, network.Endpoint{Addr: ip(addr), NodeID: h.id})
		})
		return l.runOn(h, name, engine.Attachment{
			Ingress:  ip(ingress),
			Networks: []engine.EndpointRequest{{Network: "bridge"}, {Network: id, Addr: ip(addr)}},
		})
	}
	h := l.hosts[0]
	containers := []*labContainer{
		join(h, "c1", "10.1.1.11", "10.77.0.11"),
		join(h, "c2", "10.1.1.12", "10.77.0.12"),
		join(l.hosts[1], "c3", "10.1.1.13", "10.77.0.13"),
	}
	l.change(id, func(o *network.Overlay) {
		o.VIPs = []network.VIP{{Addr: ip("10.1.1.2"), Backends: []netip.Addr{ip("10.1.1.13")}}}
		o.Names = []network.Name{{Name: "web", Addrs: []netip.Addr{ip("10.1.1.2")}}}
	})
	for _, h := range l.hosts {
		d := l.desiredOn(h)
		d.Ingress = l.desired(h, meshPort{"tcp", 8080, containers[2:]}).Ingress
		l.must(h.kernel.Apply(t.Context(), d))
	}

	segmentNS, err := netns.Open(h.kernel.segmentPath(id))
	l.must(err)
	defer segmentNS.Close()
	namespaces := map[string]*netns.Namespace{
		"host":    h.Namespace,
		"network": segmentNS,
		"c1":      containers[0].Namespace,
		"c2":      containers[1].Namespace,
	}
	dump := func(where string) string {
		t.Helper()
		var b strings.Builder
		for _, argv := range [][]string{
			{"nft", "-a", "list", "ruleset"},
			{"ip", "-o", "addr"},
			{"ip", "route", "show", "table", "all"},
			{"ip", "rule"},
			{"ip", "neigh", "show", "nud", "permanent"},
			{"bridge", "fdb", "show"},
		} {
			b.WriteString(transient.ReplaceAllString(volatile.ReplaceAllString(l.sh(namespaces[where], argv...), ""),
				""))
		}

		return b.String()
	}
	works := func(when string) {
		t.Helper()
		for _, ctr := range containers[:2] {
			for proto, to := range map[string]string{"tcp": "10.1.1.2:80", "udp": "10.1.1.13:80"} {
				if server, _, err := query(ctr.Namespace, proto, "", to); server != "c3" {
					t.Errorf("%s: %s asks %s: %q %v", when, ctr.id, to, server, err)
				}
			}

			if got := resolve(ctr.Namespace, "udp", "web", mdns.TypeA); got != "NOERROR 10.1.1.2" {
				t.Errorf("%s: %s asks for a name: %s", when, ctr.id, got)
			}
		}

		server, seen, err := query(l.client, "tcp", "", h.addr+":8080")
		if server != "c3" || seen.String() != clientAddr {
			t.Errorf("%s: a client asks: %q %v %v", when, server, seen, err)
		}
	}
	l.must(h.kernel.repair(t.Context()))
	works("at first")
	out := endpointOf(h, "c1", id).BridgePort
	mac := "02:42:0a:01:01:0d"
	for _, c := range []struct {
		where, damage string
		also          string // another namespace that is affected
	}{
		{"host", "nft flush ruleset", ""},
		{"host", "nft delete table ip shoal", ""},
		{"host", "nft delete table netdev shoal", ""},
		{"host", "nft flush chain ip shoal forward", ""},
		{"host", "nft flush map ip shoal zones", ""},
		{"host", "ip route del 10.77.0.13", ""},
		{"host", "ip route del 10.77.0.11", ""},
		{"host", "ip route flush table 8383", ""},
		{"host", "ip rule del priority 200", ""},
		{"host", "ip route del $SUBNET", ""},
		{"host", "ip neigh flush nud permanent dev shoal-vx", ""},
		{"host", "bridge fdb del 02:42:0a:4d:00:02 dev shoal-vx", ""},
		{"host", "ip link del shoal-vx", ""},
		{"host", "ip link set shoal-vx down", ""},
		{"host", "ip link del shoal-gw", ""},
		{"host", "ip addr flush dev shoal-gw", ""},
		{"network", "nft flush ruleset", ""},
		{"network", "nft flush chain bridge shoal in", ""},
		{"network", "ip link del br0", ""},
		{"network", "ip link set br0 down", ""},
		{"network", "ip link del vxlan0", ""},
		{"network", "ip link set vxlan0 nomaster", ""},
		{"network", "ip link set vxlan0 down", ""},
		{"network", "ip neigh del 10.1.1.13 dev vxlan0", ""},
		{"network", "bridge fdb del " + mac + " dev vxlan0 self", ""},
		{"network", "bridge fdb del " + mac + " dev vxlan0 master", ""},
		{"network", "ip link set " + out + " nomaster", ""},
		{"network", "ip link set " + out + " down", ""},
		{"network", "ip link del " + out, "c1"},
		{"c1", "nft flush ruleset", ""},
		{"c1", "nft delete table ip shoal_vip", ""},
		{"c1", "nft flush chain ip shoal_vip out", ""},
		{"c1", "nft delete table ip shoal-names", ""},
		{"c1", "ip route flush table main", ""},
		{"c1", "ip route del default", ""},
		{"c1", "ip route del 10.1.1.0/24", ""},
		{"c1", "ip addr del 10.1.1.11/24 dev eth1", ""},
		{"c1", "ip addr flush dev eth0", ""},
		{"c1", "ip link set eth1 down", ""},
		{"c1", "ip link del eth0", "host"},
		{"c1", "ip link del eth1", "network"},
	} {
		before := map[string]string{}
		for where := range namespaces {
			before[where] = dump(where)
		}

		damage := strings.ReplaceAll(c.damage, "$SUBNET", h.kernel.bridgeSubnet.String())
		l.sh(namespaces[c.where], strings.Fields(damage)...)
		if dump(c.where) == before[c.where] {
			t.Fatalf("%s in %s changes nothing", damage, c.where)
		}

		l.must(h.kernel.repair(t.Context()))
		if len(h.kernel.changes) == 0 {
			t.Errorf("%s in %s: nothing was found", damage, c.where)
		}

		for where := range namespaces {
			diff := ""
			same := func() bool {
				was, is := before[where], dump(where)
				if where == c.where || where == c.also {
					was, is = unstable.ReplaceAllString(was, ""), unstable.ReplaceAllString(is, "")
				}

				diff = cmp.Diff(slices.Sorted(strings.Lines(was)), slices.Sorted(strings.Lines(is)))
				return diff == ""
			}
			if !l.poll(5*time.Second, same) { // the kernel adds IPv6 routes shortly after their address
				t.Errorf("%s in %s changes %s:\n%s", damage, c.where, where, diff)
			}
		}

		l.must(h.kernel.repair(t.Context()))
		if len(h.kernel.changes) > 0 {
			t.Errorf("%s in %s: repaired twice: %v", damage, c.where, h.kernel.changes)
		}

		works("after " + damage + " in " + c.where)
		if t.Failed() {
			t.FailNow()
		}
	}
}

// TestContainerChangesAreNotDrift checks that a repair keeps a container's own addresses, routes and rules.
func TestContainerChangesAreNotDrift(t *testing.T) {
	l, _, containers := threeHostOverlay(t)
	k := l.hosts[0].kernel
	l.must(k.repair(t.Context()))
	for _, own := range []string{
		"ip addr add 10.99.0.1/24 dev eth1",
		"ip route add 10.98.0.0/16 via 10.1.1.12",
		"nft add table ip mine",
		"nft add chain ip mine out { type filter hook output priority 0 ; }",
		"ip route replace default via 10.1.1.12",
	} {
		l.sh(containers[0].Namespace, strings.Fields(own)...)
	}

	l.must(k.repair(t.Context()))
	if len(k.changes) > 0 {
		t.Errorf("repaired: %v", k.changes)
	}

	out := l.sh(containers[0].Namespace, "ip", "route") + l.sh(containers[0].Namespace, "ip", "addr") +
		l.sh(containers[0].Namespace, "nft", "list", "ruleset")
	for _, own := range []string{"10.99.0.1/24", "10.98.0.0/16", "table ip mine", "default via 10.1.1.12"} {
		if !strings.Contains(out, own) {
			t.Errorf("%s is gone: %s", own, out)
		}
	}
}

// The kernel chooses the tunnel's own MAC address at random, so one in 16,384 begins like a task's.
func TestARepairRemovesHalfANeighborButNotTheTunnelsAddress(t *testing.T) {
	l := newOverlayLab(t, 2)
	h, id := l.hosts[0], l.addOverlay(1)
	addr := netip.MustParseAddr("10.1.1.11")
	l.change(id, func(o *network.Overlay) { o.Endpoints = []network.Endpoint{{Addr: addr, NodeID: h.id}} })
	l.runOn(h, "c1", engine.Attachment{Networks: []engine.EndpointRequest{{Network: id, Addr: addr}}})

	segmentNS, err := netns.Open(h.kernel.segmentPath(id))
	l.must(err)
	defer segmentNS.Close()

	const own, stale = "02:42:dd:b3:af:c0", "02:42:0a:01:01:63"
	l.sh(segmentNS, "ip", "link", "set", segmentTunnel, "address", own)
	l.sh(segmentNS, "bridge", "fdb", "add", stale, "dev", segmentTunnel, "master", "static")
	l.must(h.kernel.repair(t.Context()))
	if got := l.sh(segmentNS, "bridge", "fdb", "show"); !strings.Contains(got, own) || strings.Contains(got, stale) {
		t.Errorf("got %s, want %s without %s", got, own, stale)
	}
}

// endpointOf returns a container's endpoint on a network.
func endpointOf(h *labHost, id, networkID string) *endpoint {
	return h.kernel.sandboxes.byID[id].endpointOn(networkID)
}

// TestRepairWithStaleSnapshot checks that a sandbox newer than the snapshot of host links does not count as broken.
func TestRepairWithStaleSnapshot(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	before, err := h.kernel.sandboxes.readHostLinks()
	l.must(err)
	l.run(h, "late", "10.77.0.11")
	for _, sb := range h.kernel.sandboxes.all() {
		l.must(h.kernel.sandboxes.repairSandbox(sb, &before, func(what string, args ...any) {
			t.Errorf("repaired: "+what, args...)
		}))
	}
}

func TestBridgeSetsAreRepaired(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.apply()

	for _, set := range []string{"bridges", "together", "masqueraded"} {
		want := l.sh(h.Namespace, "nft", "list set ip shoal", set)
		l.sh(h.Namespace, "nft", "flush set ip shoal", set)
		l.must(h.kernel.repair(t.Context()))
		if got := l.sh(h.Namespace, "nft", "list set ip shoal", set); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestIPv6SendersSurviveAChangeBeforeTheFirstApply(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	h.ipv6 = true
	d := l.desired(h)
	d.Ingress.Subnet6 = netip.Prefix{}
	l.must(h.kernel.Apply(t.Context(), d))
	l.must(h.kernel.Close())
	l.open(h)

	l.createNetwork(h, apinetwork.CreateRequest{Name: "dual", EnableIPv6: new(true)})
	if got := l.sh(h.Namespace, "nft", "list set ip6 shoal senders"); !strings.Contains(got, h.addr6()) {
		t.Errorf("the tunnel's senders are gone: %s", got)
	}
}

func TestLeavingTheLastOverlayRemovesItsVIPs(t *testing.T) {
	l := newOverlayLab(t, 1)
	h, id := l.hosts[0], l.addOverlay(1)
	ctr := l.runIn(h, "a", id, "10.1.1.10")
	l.change(id, func(o *network.Overlay) { o.VIPs = []network.VIP{{Addr: netip.MustParseAddr("10.1.1.2")}} })
	hasVIP := func() bool { return strings.Contains(l.sh(ctr.Namespace, "nft", "list ruleset"), "10.1.1.2") }
	if !hasVIP() {
		t.Fatal("the VIP was not programmed")
	}

	_, err := h.kernel.Attach(t.Context(), "a", onNetworks("bridge"))
	l.must(err)
	if hasVIP() {
		t.Error("the VIP remains")
	}
}
