package overlay

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// meshLab returns three hosts with one container each. Ports 8081 to 8083 go to one container each, 8080 to all, and
// 8089 to none.
func meshLab(t *testing.T) *lab {
	l := newLab(t, 3)
	l.enableIPv6()
	var meshPorts []meshPort
	for i, h := range l.hosts {
		ctr := l.run(h, fmt.Sprintf("c%d", i+1), fmt.Sprintf("10.77.0.1%d", i+1))
		for _, p := range []string{"tcp", "udp"} {
			meshPorts = append(meshPorts, meshPort{p, uint16(8081 + i), []*labContainer{ctr}})
		}
	}

	meshPorts = append(meshPorts,
		meshPort{"tcp", 8080, l.containers}, meshPort{"udp", 8080, l.containers},
		meshPort{"tcp", 8089, nil}, meshPort{"udp", 8089, nil})
	l.apply(meshPorts...)
	return l
}

// TestMesh checks every path to a published port, with bridge netfilter on (the kernel's default) and off.
func TestMesh(t *testing.T) {
	for _, bridged := range []string{"1", "0"} {
		t.Run("bridge-nf-call-iptables="+bridged, func(t *testing.T) {
			l := meshLab(t)
			for _, h := range l.hosts {
				l.must(h.Do(func() error {
					_, err := setSysctl("net/bridge/bridge-nf-call-iptables", bridged)
					if errors.Is(err, os.ErrNotExist) {
						t.Skip("the kernel has no br_netfilter")
					}

					return err
				}))
			}

			for _, proto := range []string{"tcp", "udp"} {
				t.Run(proto, func(t *testing.T) { testAllPaths(t, l, proto) })
			}
		})
	}
}

// TestMeshOverTheOtherFamily checks published ports of both families over an IPv6 underlay, encrypted or not.
func TestMeshOverTheOtherFamily(t *testing.T) {
	l := meshLab(t)
	for _, h := range l.hosts {
		h.ipv6 = true
	}

	l.installEncrypter()
	for _, encrypted := range []bool{false, true} {
		l.recreateMesh(encrypted)
		for _, proto := range []string{"tcp", "udp"} {
			testAllPaths(t, l, proto)
		}
	}
}

func testAllPaths(t *testing.T, l *lab, proto string) {
	expect := func(server string, ns *netns.Namespace, to string, ctr *labContainer, client string) {
		t.Helper()
		id, seen, err := query(ns, proto, "", to)
		switch {
		case err != nil:
			t.Errorf("%s to %s: %v", server, to, err)
		case id != ctr.id:
			t.Errorf("%s to %s: answer of %s, want %s", server, to, id, ctr.id)
		case client != "" && seen.String() != client:
			t.Errorf("%s to %s: %s sees %s, want %s", server, to, id, seen, client)
		}
	}
	for i, h := range l.hosts {
		for j, ctr := range l.containers {
			port := fmt.Sprint(8081 + j)
			own, own6 := "", "" // a node keeps its source address only toward local tasks
			if i == j {
				own, own6 = h.addr, h.addr6()
			}

			expect("client", l.client, net.JoinHostPort(h.addr, port), ctr, clientAddr)
			expect(h.id+" itself", h.Namespace, net.JoinHostPort(h.addr, port), ctr, own)
			expect(h.id+" by loopback", h.Namespace, net.JoinHostPort("127.0.0.1", port), ctr, "")
			expect("container on "+h.id, l.containers[i].Namespace, net.JoinHostPort(h.addr, port), ctr, "")
			expect("container on "+h.id+" by its gateway", l.containers[i].Namespace,
				net.JoinHostPort("172.18.0.1", port), ctr, "")
			other := l.hosts[(i+1)%3]
			expect(h.id, h.Namespace, net.JoinHostPort(other.addr, port), ctr, "")
			expect("container on "+h.id, l.containers[i].Namespace, net.JoinHostPort(other.addr, port), ctr, "")

			expect("client over IPv6", l.client, net.JoinHostPort(h.addr6(), port), ctr, client6)
			expect(h.id+" itself over IPv6", h.Namespace, net.JoinHostPort(h.addr6(), port), ctr, own6)
			expect("container on "+h.id+" over IPv6", l.containers[i].Namespace,
				net.JoinHostPort(h.addr6(), port), ctr, "")
			expect(h.id+" over IPv6", h.Namespace, net.JoinHostPort(other.addr6(), port), ctr, "")
		}
	}
}

func TestOneSourcePortThroughSeveralNodes(t *testing.T) {
	l := meshLab(t)
	for j, ctr := range l.containers {
		var open []*conn
		for _, h := range l.hosts {
			c, err := dial(l.client, "tcp", clientAddr+":40000", net.JoinHostPort(h.addr, fmt.Sprint(8081+j)))
			if err != nil {
				t.Fatalf("through %s: %v", h.id, err)
			}

			open = append(open, c)
		}

		for range 2 {
			for i, c := range open {
				if id, seen, err := c.query(); err != nil || id != ctr.id || seen.String() != clientAddr {
					t.Errorf("to %s through %s: %s %s %v", ctr.id, l.hosts[i].id, id, seen, err)
				}
			}
		}

		for _, c := range open {
			_ = c.Conn.(*net.TCPConn).SetLinger(0)
			_ = c.Close()
		}
	}
}

func TestPortWithoutTasksRefusesAtOnce(t *testing.T) {
	l := meshLab(t)
	h := l.hosts[0]
	// A default-drop firewall would swallow the kernel's own reset.
	l.sh(h.Namespace, "nft",
		"add table ip firewall; add chain ip firewall in { type filter hook input priority 0; policy drop; }; "+
			"add rule ip firewall in iif lo accept; add rule ip firewall in meta l4proto icmp accept")
	for name, from := range map[string]*netns.Namespace{"client": l.client, "node": h.Namespace, "container": l.containers[0].Namespace} {
		for _, proto := range []string{"tcp", "udp"} {
			_, _, err := query(from, proto, "", h.addr+":8089")
			if !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("%s by %s: %v", name, proto, err)
			}
		}
	}

	if _, _, err := query(l.client, "tcp", "", h.addr+":8090"); !isTimeout(err) {
		t.Errorf("the firewall of the test does not work: %v", err)
	}
}

func TestConnectionsSpreadEvenly(t *testing.T) {
	l := meshLab(t)
	// Test the rules as loaded by nft, then as updated over netlink.
	for _, how := range []string{"written as text", "changed by netlink"} {
		const n = 600
		count := map[string]float64{}
		for range n {
			id, _, err := query(l.client, "tcp", "", l.hosts[0].addr+":8080")
			if err != nil {
				t.Fatalf("%s: %v", how, err)
			}

			count[id]++
		}

		chi := 0.0
		for _, ctr := range l.containers {
			d := count[ctr.id] - n/3
			chi += d * d / (n / 3)
		}

		if chi > 20.7 { // the upper bound of χ² with two degrees of freedom in 99.997 % of all runs
			t.Errorf("%s: %v, χ² = %.1f", how, count, chi)
		}

		l.apply(meshPort{"tcp", 8080, l.containers[:1]})
		l.apply(meshPort{"tcp", 8080, l.containers})
	}
}

func TestUploadThroughAnotherNode(t *testing.T) {
	l := meshLab(t)
	const size = 8 << 20
	for name, from := range map[string]struct {
		*netns.Namespace
		to string
	}{
		"client":    {l.client, l.hosts[0].addr + ":8082"},
		"node":      {l.hosts[0].Namespace, "127.0.0.1:8082"},
		"container": {l.containers[0].Namespace, l.hosts[0].addr + ":8082"},
	} {
		c, err := dial(from.Namespace, "tcp", "", from.to)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		if got := segmentSize(t, c.Conn); got > 1410 { // the tunnel's MTU less the headers
			t.Errorf("%s sends segments of %d bytes", name, got)
		}

		_ = c.SetDeadline(time.Now().Add(time.Minute))
		_, err = fmt.Fprintf(c, "put %d\n", size)
		if err == nil {
			_, err = c.Write(make([]byte, size))
		}

		var id string
		if err == nil {
			id, _, err = c.readResponse()
		}

		if err != nil || id != "c2" {
			t.Errorf("%s: sending 8 MiB: %s %v", name, id, err)
		}

		_ = c.Close()
	}
}

// segmentSize returns the connection's TCP MSS.
func segmentSize(t *testing.T, c net.Conn) (size int) {
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { size, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG) })
	}
	if err != nil {
		t.Fatal(err)
	}
	return size
}

func TestOutsidersReachTasksByPublishedPortsOnly(t *testing.T) {
	l := meshLab(t)
	client, ctr := l.handle(l.client), l.containers[0]
	iface, err := client.LinkByName("eth0")
	l.must(err)
	for _, n := range []string{labSubnet, "172.18.0.0/16"} {
		l.must(client.RouteAdd(&netlink.Route{
			LinkIndex: iface.Attrs().Index,
			Dst:       ipNet(netip.MustParsePrefix(n)),
			Gw:        net.ParseIP(l.hosts[0].addr),
		}))
	}

	for _, to := range []netip.Addr{ctr.ingress, ctr.addr, l.containers[1].ingress} {
		if _, _, err := query(l.client, "tcp", "", netip.AddrPortFrom(to, 80).String()); !isTimeout(err) {
			t.Errorf("client to %s: %v", to, err)
		}
	}

	if _, _, err := query(l.containers[2].Namespace, "tcp", "", netip.AddrPortFrom(ctr.ingress, 80).String()); !isTimeout(err) {
		t.Errorf("container to another task's address: %v", err)
	}

	if _, _, err := query(l.client, "tcp", "", l.hosts[0].addr+":8081"); err != nil {
		t.Errorf("the published port: %v", err)
	}

	if _, _, err := query(l.hosts[0].Namespace, "tcp", "", "10.77.0.99:80"); err == nil || isTimeout(err) {
		t.Errorf("an address of the mesh without a task is not refused at once: %v", err)
	}
}

func TestLoopbackServicesAreNotOpenToContainers(t *testing.T) {
	l := newLab(t, 1)
	h, ctr := l.hosts[0], l.run(l.hosts[0], "c", "10.77.0.11")
	l.apply()
	var server net.Listener
	l.must(h.Do(func() (err error) { server, err = net.Listen("tcp4", "127.0.0.1:9000"); return err }))
	defer server.Close()
	if c, err := dial(h.Namespace, "tcp", "", "127.0.0.1:9000"); err != nil {
		t.Fatal(err)
	} else {
		_ = c.Close()
	}

	// A container that may change its routes can send packets to 127.0.0.1 over its gateway.
	nl := l.handle(ctr.Namespace)
	lo, err := nl.LinkByName("lo")
	l.must(err)
	iface, err := nl.LinkByName("eth0")
	l.must(err)
	l.must(nl.AddrDel(lo, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("127.0.0.1/8"))}))
	l.must(nl.RouteAdd(&netlink.Route{
		LinkIndex: iface.Attrs().Index,
		Dst:       ipNet(netip.MustParsePrefix("127.0.0.0/8")),
		Gw:        net.ParseIP("172.18.0.1"),
	}))
	l.must(ctr.Do(func() error { _, err := setSysctl("net/ipv4/conf/eth0/route_localnet", "1"); return err }))
	if _, err := dial(ctr.Namespace, "tcp", ctr.addr.String()+":0", "127.0.0.1:9000"); !isTimeout(err) {
		t.Errorf("container to the host's loopback: %v", err)
	}

	l.sh(h.Namespace, "nft", "flush ruleset")
	if _, err := dial(ctr.Namespace, "tcp", ctr.addr.String()+":0", "127.0.0.1:9000"); !isTimeout(err) {
		t.Errorf("container to the host's loopback without a ruleset: %v", err)
	}

	tunnel, err := h.kernel.nl.LinkByName("shoal-vx")
	l.must(err)
	if filters, err := h.kernel.nl.FilterList(tunnel, netlink.HANDLE_MIN_INGRESS); err != nil || len(filters) != 1 {
		t.Errorf("filters of the tunnel: %v, %v", filters, err)
	}
}

func TestTunnelsAreTakenFromNodesOnly(t *testing.T) {
	l := meshLab(t)
	victim, ctr := l.hosts[1], l.containers[1]
	// The client creates a tunnel that uses a node's inner MAC address.
	client := l.handle(l.client)
	l.must(client.LinkAdd(&netlink.Vxlan{
		LinkAttrs: netlink.LinkAttrs{
			Name:         "vx",
			TxQLen:       -1,
			HardwareAddr: network.MAC(netip.MustParseAddr("10.77.0.1")),
		},
		VxlanId: labVNI, Port: 4789, Group: net.ParseIP(victim.addr),
	}))
	vx, err := client.LinkByName("vx")
	l.must(err)
	l.must(client.LinkSetUp(vx))
	hop := netip.MustParseAddr("10.77.0.2")
	l.must(client.NeighSet(&netlink.Neigh{
		LinkIndex:    vx.Attrs().Index,
		State:        netlink.NUD_PERMANENT,
		IP:           hop.AsSlice(),
		HardwareAddr: network.MAC(hop),
	}))
	l.must(client.RouteAdd(&netlink.Route{
		LinkIndex: vx.Attrs().Index,
		Dst:       singleIPNet(ctr.ingress),
		Gw:        hop.AsSlice(),
		Flags:     int(netlink.FLAG_ONLINK),
	}))
	send := func() {
		c, err := dial(l.client, "udp", "", netip.AddrPortFrom(ctr.ingress, 80).String())
		l.must(err)
		defer c.Close()
		_, err = c.Write([]byte("?\n"))
		l.must(err)
		// The wire keeps packets in order, so this round trip acts as a barrier.
		if _, _, err := query(l.client, "udp", "", victim.addr+":8082"); err != nil {
			t.Fatal(err)
		}
	}
	send()
	if n := ctr.datagram.Load(); n != 1 {
		t.Errorf("%d datagrams arrived, want the asked one only", n)
	}

	// Control: the same packet arrives once the client's address belongs to a node.
	d := l.desired(victim, meshPort{"udp", 8082, []*labContainer{ctr}})
	d.Ingress.Nodes[0].Underlay = netip.MustParseAddr(clientAddr)
	l.must(victim.kernel.Apply(t.Context(), d))
	send()
	l.eventually("the datagram of a node arrives", func() bool { return ctr.datagram.Load() == 3 })
}

func TestEgressIsMasqueraded(t *testing.T) {
	l := newLab(t, 1)
	ctr := l.run(l.hosts[0], "plain", "") // outside a swarm: nothing was applied
	var server net.Listener
	l.must(l.client.Do(func() (err error) { server, err = net.Listen("tcp4", ":9000"); return err }))
	defer server.Close()
	c, err := dial(ctr.Namespace, "tcp", "", clientAddr+":9000")
	l.must(err)
	defer c.Close()
	in, err := server.Accept()
	l.must(err)
	defer in.Close()
	if from := in.RemoteAddr().String(); !strings.HasPrefix(from, l.hosts[0].addr+":") {
		t.Errorf("the container is seen as %s, want its host's address", from)
	}
}

func TestPlainContainersReachEachOther(t *testing.T) {
	l := newLab(t, 1)
	a, b := l.run(l.hosts[0], "a", ""), l.run(l.hosts[0], "b", "")
	id, seen, err := query(a.Namespace, "tcp", "", netip.AddrPortFrom(b.addr, 80).String())
	if err != nil || id != "b" || seen != a.addr {
		t.Error(id, seen, err)
	}
	if _, err := os.Stat(filepath.Join(l.hosts[0].cfg.NetnsDir, "a")); err != nil {
		t.Error(err)
	}
}

// The ports of a service share a chain, however many they are, and each keeps its own target.
func TestPortRange(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	task := l.run(h, "c1", "10.77.0.11")
	l.apply()

	// Only the published port open leads to the task's port 80.
	check := func(first, open uint16) {
		t.Helper()
		d := l.desired(h)
		for _, protocol := range []string{"tcp", "udp"} {
			for p := first; p < first+1500; p++ { // more than one netlink message holds
				port := network.Port{Protocol: protocol, Published: p}
				port.Backends = []network.Backend{{Addr: task.ingress, Port: p}}
				if p == open {
					port.Backends[0].Port = 80
				}
				d.Ingress.Ports = append(d.Ingress.Ports, port)
			}
		}
		l.must(h.kernel.Apply(t.Context(), d))

		for _, protocol := range []string{"tcp", "udp"} {
			_, _, err := query(l.client, protocol, "", fmt.Sprintf("%s:%d", h.addr, open))
			l.must(err)
		}
		if _, _, err := query(l.client, "tcp", "", fmt.Sprintf("%s:%d", h.addr, open+1)); err == nil {
			t.Errorf("port %d leads to its neighbor's target", open+1)
		}
		if n := strings.Count(l.sh(h.Namespace, "nft", "list", "chains", "ip"), "chain udp-"); n != 1 {
			t.Errorf("the range has %d chains", n)
		}
	}
	tableHandle := func() string {
		line, _, _ := strings.Cut(l.sh(h.Namespace, "nft", "-at", "list", "table", "ip", "shoal"), "\n")
		return line
	}

	before := tableHandle()
	check(10_000, 11_400)
	check(10_000, 10_001)
	check(10_500, 11_000)
	if after := tableHandle(); after != before {
		t.Errorf("the table was rewritten: %q became %q", before, after)
	}

	h.kernel.rules.Invalidate()
	check(10_000, 11_200)
}
