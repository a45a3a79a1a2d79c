package overlay

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// runDualStack adds fd0n::/64 to network n and runs a container on each host. Their addresses end in 11, 12 and so
// on.
func (l *overlayLab) runDualStack(id string, n int, name string, hosts ...*labHost) (containers []*labContainer) {
	l.t.Helper()
	l.change(id, func(o *network.Overlay) {
		o.Subnets = append(o.Subnets, network.Subnet{
			Prefix:  netip.MustParsePrefix(fmt.Sprintf("fd0%d::/64", n)),
			Gateway: netip.MustParseAddr(fmt.Sprintf("fd0%d::1", n)),
		})
	})
	for i, h := range hosts {
		a, a6 := netip.MustParseAddr(fmt.Sprintf("10.1.%d.1%d",
			n, i+1)), netip.MustParseAddr(fmt.Sprintf("fd0%d::1%d", n, i+1))
		l.change(id, func(o *network.Overlay) {
			o.Endpoints = append(o.Endpoints, network.Endpoint{Addr: a, Addr6: a6, NodeID: h.id})
		})
		containers = append(containers, l.runOn(h, fmt.Sprint(name, i+1),
			engine.Attachment{Networks: []engine.EndpointRequest{{Network: "bridge"}, {
				Network: id,
				Addr:    a,
				Addr6:   a6,
			}}}))
	}

	return containers
}

// TestOverlayTwoFamilies checks a dual-stack overlay network: local and remote traffic, VIPs, anti-spoofing, repair
// and restart.
func TestOverlayTwoFamilies(t *testing.T) {
	l := newOverlayLab(t, 2)
	id := l.addOverlay(1)
	containers := l.runDualStack(id, 1, "c", l.hosts[0], l.hosts[1], l.hosts[0])
	check := func(when string) {
		t.Helper()
		for i, from := range containers {
			for j, to := range containers {
				if i != j {
					l.reaches(from, fmt.Sprintf("[fd01::1%d]", j+1), to.id, fmt.Sprintf("fd01::1%d", i+1))
					l.reaches(from, fmt.Sprintf("10.1.1.1%d", j+1), to.id, fmt.Sprintf("10.1.1.1%d", i+1))
				}
			}
		}

		if t.Failed() {
			t.Fatal(when)
		}
	}
	check("at first")

	vip, vip6 := netip.MustParseAddr("10.1.1.2"), netip.MustParseAddr("fd01::2")
	l.change(id, func(o *network.Overlay) {
		o.VIPs = []network.VIP{
			{Addr: vip, Backends: []netip.Addr{netip.MustParseAddr("10.1.1.12")}},
			{Addr: vip6, Backends: []netip.Addr{netip.MustParseAddr("fd01::12")}},
		}
	})
	l.reaches(containers[0], "[fd01::2]", "c2", "fd01::11")
	l.reaches(containers[0], "10.1.1.2", "c2", "10.1.1.11")
	l.change(id, func(o *network.Overlay) {
		o.VIPs = []network.VIP{{Addr: vip}, {Addr: vip6, Backends: []netip.Addr{netip.MustParseAddr("fd01::13")}}}
	})
	l.reaches(containers[0], "[fd01::2]", "c3", "fd01::11")
	l.doesNotReach(containers[0].Namespace, "c1", "10.1.1.2")

	// A transfer of many full-size packets succeeds.
	c, err := dial(containers[0].Namespace, "tcp", "", "[fd01::12]:80")
	l.must(err)
	defer c.Close()
	const size = 2 << 20
	_, err = fmt.Fprintf(c, "put %d\n", size)
	l.must(err)
	_, err = c.Write(make([]byte, size))
	l.must(err)
	if got, _, err := c.readResponse(); got != "c2" {
		t.Errorf("after %d bytes: %q %v", size, got, err)
	}

	// Packets with a spoofed source are dropped.
	l.sh(containers[0].Namespace, "ip", "addr", "add", "fd01::99/128", "dev", "eth1", "nodad")
	before := containers[1].datagram.Load()
	u, err := dial(containers[0].Namespace, "udp", "[fd01::99]:0", "[fd01::12]:80")
	l.must(err)
	defer u.Close()
	for range 10 {
		_, _ = fmt.Fprintln(u, "?")
	}

	if server, _, err := query(containers[0].Namespace, "udp", "[fd01::11]:0", "[fd01::12]:80"); server != "c2" { // acts as a barrier
		t.Errorf("as itself: %q %v", server, err)
	}

	if containers[1].datagram.Load() != before+1 {
		t.Error("c1's packet with spoofed source fd01::99 was delivered")
	}

	l.sh(containers[0].Namespace, "ip", "addr", "del", "fd01::99/128", "dev", "eth1")

	segmentNS, err := netns.Open(l.hosts[0].kernel.segmentPath(id))
	l.must(err)
	defer segmentNS.Close()
	if out := l.sh(segmentNS, "ip", "-6", "neigh", "show", "nud", "permanent"); strings.Count(out, "fd01::") != 1 {
		t.Errorf("neighbours: %s", out)
	}

	l.sh(segmentNS, "ip", "-6", "neigh", "flush", "nud", "permanent", "dev", segmentTunnel)
	l.must(l.hosts[0].kernel.repair(t.Context()))
	check("after its neighbours were lost")
	l.must(l.hosts[0].kernel.Close())
	l.open(l.hosts[0])
	check("after a restart")
	l.applyAll()
	check("after a restart and the first state")
	l.change(id, func(o *network.Overlay) { o.Endpoints = o.Endpoints[:1] })
	if out := l.sh(segmentNS, "ip", "-6", "neigh", "show", "nud", "permanent"); strings.Contains(out, "fd01::") {
		t.Errorf("neighbours that are gone: %s", out)
	}
}

// TestOverlaySubnets checks that containers in two IPv4 subnets of one overlay network reach each other.
func TestOverlaySubnets(t *testing.T) {
	l := newOverlayLab(t, 2)
	id := l.addOverlay(1)
	l.change(id, func(o *network.Overlay) {
		o.Subnets = append(o.Subnets, network.Subnet{
			Prefix:  netip.MustParsePrefix("10.3.0.0/24"),
			Gateway: netip.MustParseAddr("10.3.0.1"),
		})
	})
	addrs := []string{"10.1.1.11", "10.3.0.12", "10.3.0.13"}
	var containers []*labContainer
	for i, a := range addrs {
		containers = append(containers, l.runIn(l.hosts[i%2], fmt.Sprint("c", i+1), id, a))
	}

	check := func() {
		t.Helper()
		for i, from := range containers {
			for j, to := range containers {
				if i != j {
					l.reaches(from, addrs[j], to.id, addrs[i])
				}
			}
		}
	}
	check()
	l.sh(containers[0].Namespace, "ip", "route", "del", "10.3.0.0/24")
	l.must(l.hosts[0].kernel.repair(t.Context()))
	check()
}

// TestEncryptedIPv6 checks that an encrypted network also encrypts IPv6 traffic.
func TestEncryptedIPv6(t *testing.T) {
	l, secret, open := newEncryptedLab(t, 2)
	encrypted, plain := l.runDualStack(secret, 1, "veiled", l.hosts...), l.runDualStack(open, 2, "bare", l.hosts...)
	w := l.tap()
	l.reaches(encrypted[0], "[fd01::12]", "veiled2", "fd01::11")
	l.reaches(plain[0], "[fd02::12]", "bare2", "fd02::11")
	l.eventually("what is not encrypted is seen", func() bool { return w.count("bare2") > 0 })
	if n := w.count("veiled2"); n > 0 {
		t.Errorf("%d packets carry plaintext", n)
	}
}

// TestTunnelsOverIPv6 checks the routing mesh and an overlay network on an IPv6 underlay, with full-size packets of
// both families.
func TestTunnelsOverIPv6(t *testing.T) {
	l := newOverlayLab(t, 2)
	l.enableIPv6()
	for _, h := range l.hosts {
		h.ipv6 = true
		l.sh(h.Namespace, "ip", "addr", "flush", "dev", "eth0", "scope", "global")
		l.sh(h.Namespace, "ip", "addr", "add", h.addr6()+"/64", "dev", "eth0", "nodad")
		l.sh(h.Namespace, "ip", "route", "add", clientAddr, "dev", "eth0") // replies to the client go through the other host
	}

	l.sh(l.hosts[0].Namespace, "ip", "addr", "add", l.hosts[0].addr+"/24", "dev", "eth0")
	containers := l.runDualStack(l.addOverlay(1), 1, "c", l.hosts[0], l.hosts[1])
	task := l.run(l.hosts[1], "task", "10.77.0.11")
	for _, h := range l.hosts {
		d := l.desiredOn(h)
		d.Ingress = l.desired(h, meshPort{"tcp", 8080, []*labContainer{task}}).Ingress
		l.must(h.kernel.Apply(t.Context(), d))
	}

	if out := l.sh(l.hosts[0].Namespace, "ip", "-d", "link", "show", "shoal-vx"); !strings.Contains(out, "mtu 1430") ||
		!strings.Contains(out, "local fd77::1") {
		t.Errorf("the tunnel: %s", out)
	}

	const size = 1 << 20
	for _, c := range []struct {
		from *netns.Namespace
		to   string
		who  string
		seen string
	}{
		{l.client, "[fd77::1]:8080", "task", client6},
		{l.client, l.hosts[0].addr + ":8080", "task", clientAddr},
		{l.hosts[0].Namespace, "[fd77::1]:8080", "task", ""},
		{containers[0].Namespace, "[fd01::12]:80", "c2", "fd01::11"},
		{containers[1].Namespace, "10.1.1.11:80", "c1", "10.1.1.12"},
	} {
		conn, err := dial(c.from, "tcp", "", c.to)
		if err != nil {
			t.Errorf("to %s: %v", c.to, err)
			continue
		}

		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, err = fmt.Fprintf(conn, "put %d\n%s", size, make([]byte, size))
		l.must(err)
		if server, seen, err := conn.readResponse(); err != nil || server != c.who || c.seen != "" && seen.String() != c.seen {
			t.Errorf("to %s: %q sees %s, %v", c.to, server, seen, err)
		}

		_ = conn.Close()
	}

	l.must(l.hosts[0].kernel.repair(t.Context()))
	if changes := l.hosts[0].kernel.changes; len(changes) > 0 {
		t.Errorf("a reconcile without drift changed %v", changes)
	}
}
