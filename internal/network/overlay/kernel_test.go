package overlay

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/networktest"
)

func TestRemovedBackendKeepsItsConnectionsAndGetsNoNewOnes(t *testing.T) {
	l := meshLab(t)
	var kept []*conn // to the backend that will be removed
	for len(kept) < 6 {
		c, err := dial(l.client, "tcp", "", l.hosts[len(kept)%3].addr+":8080")
		l.must(err)
		id, _, err := c.query()
		l.must(err)
		if id == "c1" {
			kept = append(kept, c)
		}
		defer c.Close()
	}

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	var mu sync.Mutex
	served := 0
	for i := range 4 {
		load.Go(func() {
			for ctx.Err() == nil {
				_, _, err := query(l.client, "tcp", "", l.hosts[i%3].addr+":8080")
				mu.Lock()
				served++
				if err != nil {
					t.Errorf("new connection under load: %v", err)
					stop()
				}
				mu.Unlock()
			}
		})
	}

	count := func() int { mu.Lock(); defer mu.Unlock(); return served }
	after := func(n int) { l.eventually("load goes on", func() bool { return count() >= n || ctx.Err() != nil }) }
	after(50)
	for range 10 { // flap, to provoke races
		l.apply(meshPort{"tcp", 8080, l.containers[1:]})
		l.apply(meshPort{"tcp", 8080, l.containers})
	}

	l.apply(meshPort{"tcp", 8080, l.containers[1:]})
	after(count() + 20) // let connections in flight finish
	before := l.containers[0].accepted.Load()
	after(count() + 100)
	stop()
	load.Wait()
	if n := l.containers[0].accepted.Load() - before; n != 0 {
		t.Errorf("the removed backend got %d of the new connections", n)
	}

	for _, c := range kept {
		if id, seen, err := c.query(); err != nil || id != "c1" || seen.String() != clientAddr {
			t.Errorf("established connection: %s %s %v", id, seen, err)
		}
	}
}

func TestUDPFlowsMoveWhenTheirBackendGoes(t *testing.T) {
	l := meshLab(t)
	for _, from := range []struct {
		*netns.Namespace
		to string
	}{{l.client, l.hosts[0].addr + ":8080"}, {l.hosts[0].Namespace, "127.0.0.1:8080"}} {
		c, err := dial(from.Namespace, "udp", "", from.to)
		l.must(err)
		defer c.Close()
		first, _, err := c.query()
		l.must(err)
		for range 5 {
			if id, _, err := c.query(); err != nil || id != first {
				t.Fatalf("a flow moves by itself: %s, then %s, %v", first, id, err)
			}
		}

		rest := slices.DeleteFunc(slices.Clone(l.containers), func(ctr *labContainer) bool { return ctr.id == first })
		l.apply(meshPort{"udp", 8080, rest})
		id, _, err := c.query()
		if err != nil || id == first {
			t.Errorf("%s: still answered by %s: %v", from.to, id, err)
		}

		other := id
		l.apply(meshPort{"udp", 8080, l.containers}) // a new backend takes over no existing flow
		if id, _, err := c.query(); err != nil || id != other {
			t.Errorf("%s: flow moved from %s to %s: %v", from.to, other, id, err)
		}
	}
}

func TestUDPFlowFromBeforeThePortWasPublished(t *testing.T) {
	l := meshLab(t)
	c, err := dial(l.client, "udp", "", l.hosts[0].addr+":7000")
	l.must(err)
	defer c.Close()
	for range 3 {
		_, _, _ = c.query() // refused, but it creates a conntrack entry
	}

	l.apply(meshPort{"udp", 7000, l.containers[:1]})
	if id, _, err := c.query(); err != nil || id != "c1" {
		t.Errorf("%s %v", id, err)
	}
}

func TestApplyAgainChangesNothing(t *testing.T) {
	l := meshLab(t)
	meshPorts := []meshPort{{"tcp", 8080, l.containers}, {"udp", 53, l.containers[:1]}, {"tcp", 8089, nil}}
	l.apply(meshPorts...)
	h := l.hosts[0]
	before := l.dumpHost(h)
	l.apply(meshPorts...)
	if d := cmp.Diff(before, l.dumpHost(h)); d != "" {
		t.Errorf("Apply of the same state: %s", d)
	}

	l.must(h.kernel.repair(t.Context()))
	if d := cmp.Diff(before, l.dumpHost(h)); d != "" || len(h.kernel.changes) > 0 {
		t.Errorf("reconcile without drift: %v %s", h.kernel.changes, d)
	}

	// A change to an unrelated table triggers a check of ours, but no rewrite.
	l.sh(h.Namespace, "nft", "add table ip other")
	l.must(h.kernel.repair(t.Context()))
	if len(h.kernel.changes) > 0 {
		t.Errorf("reconcile after another program's change: %v", h.kernel.changes)
	}

	if _, err := h.kernel.Attach(t.Context(), "c1", engine.Attachment{Ingress: l.containers[0].ingress}); err != nil {
		t.Error(err)
	}

	l.sh(h.Namespace, "nft", "delete table ip other")
	if d := cmp.Diff(before, l.dumpHost(h)); d != "" {
		t.Errorf("repeated Attach: %s", d)
	}
}

func TestDriftIsRepaired(t *testing.T) {
	l := meshLab(t)
	h := l.hosts[0]
	h.kernel.cfg.RepairInterval = 50 * time.Millisecond // the default of 5 s would only slow the test down
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- h.kernel.Run(ctx) }()
	defer func() {
		stop()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}()
	works := func() error {
		for _, port := range []string{"8081", "8082"} {
			for _, proto := range []string{"tcp", "udp"} {
				_, seen, err := query(l.client, proto, "", h.addr+":"+port)
				if err != nil || seen.String() != clientAddr {
					return fmt.Errorf("%s %s: %s %w", proto, port, seen, err)
				}
				if _, _, err := query(l.client, proto, "", l.hosts[1].addr+":8081"); err != nil {
					return fmt.Errorf("%s through another node: %w", proto, err)
				}
			}
		}

		if _, _, err := query(h.Namespace, "tcp", "", "127.0.0.1:8082"); err != nil {
			return fmt.Errorf("loopback: %w", err)
		}

		_, _, err := query(l.containers[0].Namespace, "tcp", "", h.addr+":8082")
		return err
	}
	l.must(works())
	outside := h.kernel.sandboxes.byID["c1"].Endpoints[0].BridgePort
	l.eventually("no other host has the addresses of IPv6", func() bool {
		return !strings.Contains(l.dumpHost(h), "tentative")
	})
	for _, damage := range []string{
		"ip route del 10.77.0.11", "ip route del 10.77.0.12", "ip route flush table 8383", "ip rule del pref 200",
		"ip link del shoal-vx", "ip link del shoal-gw", "ip link del " + outside,
		"ip link set shoal-vx down", "ip link set shoal-gw down",
		"ip addr flush dev shoal-vx", "ip addr flush dev shoal-gw", "ip link set shoal-vx mtu 1400",
		"ip neigh flush dev shoal-vx nud permanent",
		"bridge fdb del 02:42:0a:4d:00:02 dev shoal-vx", "ip link set " + outside + " nomaster",
		"nft flush ruleset", "nft delete table ip shoal", "nft delete table netdev shoal",
		"nft flush chain ip shoal tcp-8081",
		"nft delete element ip shoal zones { 02:42:0a:4d:00:02 }", "nft flush map ip shoal ports",
		"nft flush chain netdev shoal egress",
		"sysctl -w net.ipv4.ip_forward=0", "sysctl -w net.ipv4.conf.shoal-vx.route_localnet=0",
		"ip route replace unreachable 10.77.0.12", "ip route add 10.99.0.0/24 dev shoal-gw proto 83",
	} {
		want := normalizeDump(l.dumpHost(h))
		l.sh(h.Namespace, strings.Fields(damage)...)
		l.eventually(damage, func() bool { return cmp.Diff(want, normalizeDump(l.dumpHost(h))) == "" })
		l.eventually("everything works after "+damage, func() bool { return works() == nil })
	}
}

func TestManyPeersAreReadLessOften(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	d := l.desired(h)
	d.Ingress.Subnet, d.Ingress.Subnet6 = netip.MustParsePrefix("10.77.0.0/16"), netip.Prefix{}
	for i := range manyPeers {
		d.Ingress.Nodes = append(d.Ingress.Nodes, network.Node{
			ID:       fmt.Sprint("peer", i),
			Index:    uint16(2 + i),
			Underlay: netip.AddrFrom4([4]byte{198, 19, byte(i / 200), byte(1 + i%200)}),
			Addr:     netip.AddrFrom4([4]byte{10, 77, byte(1 + i/200), byte(1 + i%200)}),
		})
	}
	l.must(h.kernel.Apply(t.Context(), d))

	for _, step := range []struct {
		damage     string
		interval   time.Duration
		isRepaired bool
	}{
		{"ip link set shoal-vx down", time.Hour, true},
		{"ip link set shoal-vx down && ip link set shoal-vx up", time.Hour, true},
		{"ip link del shoal-vx", time.Hour, true},
		{"ip neigh del 10.77.1.1 dev shoal-vx", time.Hour, false},
		{"true", time.Nanosecond, true},
	} {
		l.sh(h.Namespace, "sh", "-c", step.damage)
		h.kernel.mu.Lock()
		err := h.kernel.reconcileSparing(t.Context(), step.interval)
		h.kernel.mu.Unlock()
		l.must(err)

		if got := strings.Contains(l.sh(h.Namespace, "ip", "neigh"), "10.77.1.1 "); got != step.isRepaired {
			t.Errorf("after %q: a peer has its entry: %v, want %v", step.damage, got, step.isRepaired)
		}
	}
}

// normalizeDump removes the details that differ between equivalent kernel states.
func normalizeDump(dump string) string {
	for _, re := range []struct{ find, put string }{
		{`# handle \d+`, ""},
		{`(?m)^\d+: `, ""},
		{`@if\d+`, "@if"},
		{`__(set|map)\d+`, ""},
		{`\bstate \w+`, ""},
		{`link-netns \S+`, ""},
		{`link-netnsid \d+`, ""},
		{`(?m)^.*\b(hello_timer|bridge_id|designated_root|topology_change|gc_timer|forward_delay)\b.*$`, ""},
		{`(?m)link/ether \S+ brd`, "link/ether brd"}, {` linkdown`, ""}, {`NO-CARRIER,?`, ""}, {`,LOWER_UP`, ""},
		{`\b(port_id|port_no|designated_port|designated_root|designated_bridge) \S+`, ""},
		{`(?m)^.*bridge_slave.*$`, ""},
		{`qdisc \w+`, ""},
		{`broadcast .*\n`, ""},
	} {
		dump = regexp.MustCompile(re.find).ReplaceAllString(dump, re.put)
	}

	lines := strings.Split(dump, "\n")
	for i := range lines {
		lines[i] = strings.Join(strings.Fields(lines[i]), " ")
	}

	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// TestIncrementalMatchesFullRewrite applies random states incrementally and compares the result with a full rewrite.
func TestIncrementalMatchesFullRewrite(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	r := rand.New(rand.NewPCG(1, 2))
	random := func() network.Desired {
		d := l.desired(h)
		ing := d.Ingress
		for i := 2; i < 6; i++ {
			if r.IntN(3) > 0 {
				ing.Nodes = append(ing.Nodes, network.Node{
					ID:       fmt.Sprintf("n%d", i),
					Index:    uint16(i + r.IntN(2)*10),
					Underlay: netip.AddrFrom4([4]byte{198, 18, 77, byte(i + r.IntN(2)*10)}),
					Addr:     netip.AddrFrom4([4]byte{10, 77, 0, byte(i + r.IntN(2)*100)}),
					HasIPv6:  r.IntN(4) > 0,
				})
			}
		}

		for i := 20; i < 40; i++ {
			if r.IntN(3) > 0 {
				ing.Endpoints = append(ing.Endpoints, network.Endpoint{
					Addr:   netip.AddrFrom4([4]byte{10, 77, 0, byte(i)}),
					NodeID: fmt.Sprintf("n%d", 1+r.IntN(5)),
				})
			}
		}

		for _, proto := range []string{"sctp", "tcp", "udp"} {
			for p := range 4 {
				if r.IntN(4) == 0 {
					continue
				}

				q := network.Port{Protocol: proto, Published: uint16(8080 + p)}
				if r.IntN(3) == 0 {
					q.Publishing = &cluster.Publishing{Sticky: r.IntN(4) == 0, Masquerade: r.IntN(2) == 0}
					q.Publishing.At = [][]netip.Prefix{
						nil,
						{netip.MustParsePrefix("198.18.77.0/25"), netip.MustParsePrefix("203.0.113.7/32")},
						{netip.MustParsePrefix("2001:db8::/32")},
					}[r.IntN(3)]
				}

				for _, e := range ing.Endpoints {
					if r.IntN(4) == 0 {
						q.Backends = append(q.Backends, network.Backend{Addr: e.Addr, Port: 80})
					}
				}

				if len(ing.Ports) > 0 && r.IntN(2) == 0 { // another port of an earlier service
					other := ing.Ports[max(0, len(ing.Ports)-1-r.IntN(2))]
					q.Publishing, q.Backends = other.Publishing, slices.Clone(other.Backends)
					target := uint16(80 + r.IntN(2))
					for i := range q.Backends {
						q.Backends[i].Port = target
					}
				}

				ing.Ports = append(ing.Ports, q)
			}
		}

		return d
	}
	// The two paths differ in the byte order in which nft prints the keys of backend maps.
	index := regexp.MustCompile(`\b\d+ : ((10\.77\.0\.|fd78::)\w+)`)
	words := regexp.MustCompile(`[^\s,{}]+( : [^\s,{}]+( [^\s,{}]+)*)?`)
	dump := func() string {
		s := index.ReplaceAllString(normalizeDump(l.dumpHost(h)), "$1")
		all := words.FindAllString(s, -1)
		slices.Sort(all)
		return strings.Join(all, "\n")
	}
	var d network.Desired
	for step := range 30 {
		d = random()
		l.must(h.kernel.Apply(t.Context(), d))
		if step%5 != 0 {
			continue
		}

		got := dump()
		l.must(h.kernel.repair(t.Context()))
		if len(h.kernel.changes) > 0 {
			t.Fatalf("step %d: a full comparison finds %v", step, h.kernel.changes)
		}

		h.kernel.rules.Invalidate()
		l.must(h.kernel.repair(t.Context()))
		if diff := cmp.Diff(dump(), got); diff != "" {
			t.Fatalf("step %d: %s", step, diff)
		}
	}
}

func TestRestart(t *testing.T) {
	l := meshLab(t)
	h := l.hosts[0]
	meshPorts := []meshPort{{"tcp", 8080, l.containers}, {"tcp", 8081, l.containers[:1]},
		{"tcp", 8082, l.containers[1:2]}}
	l.apply(meshPorts...)
	var open []*conn
	for _, to := range []string{h.addr + ":8081", h.addr + ":8082", l.hosts[1].addr + ":8081"} {
		c, err := dial(l.client, "tcp", "", to)
		l.must(err)
		defer c.Close()
		_, _, err = c.query()
		l.must(err)
		open = append(open, c)
	}

	check := func(when string) {
		t.Helper()
		for i, c := range open {
			if _, seen, err := c.query(); err != nil || seen.String() != clientAddr {
				t.Errorf("%s: connection %d: %s %v", when, i, seen, err)
			}
		}

		if _, _, err := query(l.client, "tcp", "", h.addr+":8082"); err != nil {
			t.Errorf("%s: new connection: %v", when, err)
		}
	}
	before := l.dumpHost(h)
	l.must(h.kernel.Close())
	check("while it is away")
	l.open(h)
	check("before the first Apply")
	if d := cmp.Diff(before, l.dumpHost(h)); d != "" {
		t.Errorf("Open changed something: %s", d)
	}

	sb, err := h.kernel.Attach(t.Context(), "c1", engine.Attachment{Ingress: l.containers[0].ingress})
	if err != nil || sb.Endpoints[0].Addr != l.containers[0].addr {
		t.Errorf("the container's address was %s and is %s: %v", l.containers[0].addr, sb.Endpoints[0].Addr, err)
	}

	l.must(h.kernel.Apply(t.Context(), l.desired(h, meshPorts...)))
	check("after the first Apply")
	if d := cmp.Diff(normalizeDump(before), normalizeDump(l.dumpHost(h))); d != "" {
		t.Errorf("the first Apply changed something: %s", d)
	}

	other, err := h.kernel.Attach(t.Context(), "new", engine.Attachment{})
	if err != nil || other.Endpoints[0].Addr == sb.Endpoints[0].Addr {
		t.Errorf("a new container's address is %s: %v", other.Endpoints[0].Addr, err)
	}
}

func TestDownLeavesNothing(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.must(h.kernel.Down(t.Context()))
	l.must(h.kernel.Close())
	const foreign = "table ip docker-like { chain forward { type filter hook forward priority 0; policy accept; tcp dport 25 drop; }; }"
	l.sh(h.Namespace, "nft", foreign)
	hl := l.handle(h.Namespace)
	l.must(hl.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "docker0", TxQLen: -1}}))
	l.sh(h.Namespace, "ip", "rule", "add", "pref", "777", "lookup", "777")
	before := l.dumpHost(h)
	l.open(h)
	l.run(h, "c", "10.77.0.11")
	l.apply(meshPort{"tcp", 8080, l.containers})
	if _, _, err := query(l.client, "tcp", "", h.addr+":8080"); err != nil {
		t.Fatal(err)
	}

	if !strings.Contains(l.sh(h.Namespace, "nft", "list", "ruleset"), "docker-like") {
		t.Error("the other table is gone")
	}

	// Leaving the swarm keeps containers as they are.
	l.must(h.kernel.Apply(t.Context(), network.Desired{Self: h.id}))
	s := l.dumpHost(h)
	if strings.Contains(s, "shoal-vx:") || strings.Contains(s, "10.77.0.11 dev shoal-gw scope") ||
		!strings.Contains(s, "shoal-gw:") {
		t.Errorf("after leaving: %s", s)
	}

	l.must(h.kernel.Down(t.Context()))
	if d := cmp.Diff(before, l.dumpHost(h)); d != "" {
		t.Errorf("left behind: %s", d)
	}

	for _, dir := range []string{h.cfg.NetnsDir, h.cfg.StateDir} {
		if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
			t.Errorf("left behind in %s: %v %v", dir, files, err)
		}
	}

	if _, err := h.kernel.Attach(t.Context(), "late", engine.Attachment{}); err == nil {
		t.Error("Attach after Down succeeds")
	}
}

func TestSubnetAvoidsTheHosts(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.must(h.kernel.Down(t.Context()))
	l.must(h.kernel.Close())
	l.sh(h.Namespace, "ip", "route", "add", "172.18.128.0/24", "dev", "eth0")
	l.sh(h.Namespace, "ip", "addr", "add", "172.19.0.1/30", "dev", "eth0")
	l.open(h)
	ctr := l.run(h, "c", "")
	if want := netip.MustParsePrefix("172.20.0.0/16"); !want.Contains(ctr.addr) {
		t.Errorf("address %s, want one of %s", ctr.addr, want)
	}

	l.sh(h.Namespace, "ip", "addr", "del", "172.19.0.1/30", "dev", "eth0")
	l.must(h.kernel.Close())
	l.open(h)
	if got := h.kernel.bridgeSubnet.String(); got != "172.20.0.0/16" {
		t.Errorf("after a restart the subnet is %s", got)
	}
}

func TestForwardingIsTurnedOn(t *testing.T) {
	l := newLab(t, 1)
	if v := l.sh(l.hosts[0].Namespace, "cat", "/proc/sys/net/ipv4/ip_forward"); v != "1\n" {
		t.Error(v)
	}
}

func TestNodeOfAnotherFamilyIsReportedAndSkipped(t *testing.T) {
	l := meshLab(t)
	d := l.desired(l.hosts[0], meshPort{"tcp", 8080, l.containers})
	d.Ingress.Nodes[2].Underlay = netip.MustParseAddr("2001:db8::3")
	l.must(l.hosts[0].kernel.Apply(t.Context(), d)) // an error would keep every task on the mesh from starting

	found, err := l.hosts[0].kernel.Check(t.Context())
	const want = "cannot tunnel from 198.18.77.1 to 2001:db8::3, the address of node n3"
	if err != nil || len(found) != 1 || !strings.Contains(found[0].What, want) {
		t.Errorf("found %v, %v; want %s", found, err, want)
	}

	for range 8 {
		if id, _, err := query(l.client, "tcp", "", l.hosts[0].addr+":8080"); err != nil || id == "c3" {
			t.Errorf("%s %v", id, err)
		}
	}
}

func TestAttachAndDetach(t *testing.T) {
	l := newLab(t, 1)
	k := l.hosts[0].kernel
	for _, id := range []string{"", "../x", "a/b", ".hidden", strings.Repeat("x", 200)} {
		if _, err := k.Attach(t.Context(), id, engine.Attachment{}); err == nil {
			t.Errorf("invalid container ID %q was accepted", id)
		}
	}

	l.must(k.Detach(t.Context(), "never attached"))

	var wg sync.WaitGroup
	var mu sync.Mutex
	at := map[netip.Addr]string{}
	for i := range 24 { // concurrently, each container twice
		wg.Go(func() {
			id := fmt.Sprintf("p%d", i/2)
			sb, err := k.Attach(t.Context(), id, engine.Attachment{})
			mu.Lock()
			defer mu.Unlock()
			if other, taken := at[sb.Endpoints[0].Addr]; err != nil || taken && other != id {
				t.Errorf("%s and %s have %s: %v", id, other, sb.Endpoints[0].Addr, err)
			}

			at[sb.Endpoints[0].Addr] = id
		})
	}

	wg.Wait()
	// Another address on the mesh replaces the first.
	for _, a := range []string{"10.77.0.50", "10.77.0.51"} {
		_, err := k.Attach(t.Context(), "p0", engine.Attachment{Ingress: netip.MustParseAddr(a)})
		l.must(err)
	}

	sb := k.sandboxes.byID["p0"]
	ns, err := netns.Open(k.sandboxes.netnsPath(sb))
	l.must(err)
	out := l.sh(ns, "ip", "addr", "show", "eth0")
	l.must(ns.Close()) // or it would keep the namespace alive
	if strings.Contains(out, "10.77.0.50") || !strings.Contains(out, "10.77.0.51/32") {
		t.Error(out)
	}

	for i := range 12 {
		l.must(k.Detach(t.Context(), fmt.Sprintf("p%d", i)))
	}

	l.eventually("interfaces are gone", func() bool {
		return !strings.Contains(l.sh(l.hosts[0].Namespace, "ip", "link"), "master shoal-gw")
	})
}

func TestSuite(t *testing.T) {
	networktest.Run(t, func(t *testing.T) networktest.Network { return newLab(t, 1).hosts[0].kernel })
}

// repair reconciles the whole kernel with the desired state.
func (k *Kernel) repair(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.reconcile(ctx)
}
