package overlay

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/network"
)

// TestNarrowUplinks checks that published ports take large messages when one host has an MTU of 1280.
func TestNarrowUplinks(t *testing.T) {
	l := meshLab(t)
	l.installEncrypter()
	l.describe = func(h *labHost, n *network.Node) { n.MTU = h.kernel.UplinkMTU(h.underlay()) }
	l.sh(l.hosts[1].Namespace, "ip", "link", "set", "eth0", "mtu", "1280")

	entry := l.hosts[0]
	for _, l.encrypted = range []bool{false, true} {
		l.applyMeshPorts()
		for _, addr := range []string{entry.addr, entry.addr6()} {
			l.eventually("TCP passes", func() bool {
				return l.send(l.client, net.JoinHostPort(addr, "8082"), strings.Repeat("x", 100_000)) == nil
			})
		}

		l.wantLargeDatagram(entry.addr+":8082", l.containers[1])
		l.wantNoFindings(fmt.Sprint("encrypted: ", l.encrypted))
	}
}

// wantLargeDatagram sends from the client until ctr gets a datagram. The first may only teach the path's MTU.
func (l *lab) wantLargeDatagram(to string, ctr *labContainer) {
	l.t.Helper()
	c, err := dial(l.client, "udp", "", to)
	l.must(err)
	defer c.Close()

	before := ctr.datagram.Load()
	l.eventually("a large datagram arrives", func() bool {
		_, _ = c.Write(bytes.Repeat([]byte("x"), 1400))
		return ctr.datagram.Load() > before
	})
}

// TestRelay has the first host forward between the others: their tunnels with fragments, and no other port.
func TestRelay(t *testing.T) {
	l := meshLab(t)
	l.installEncrypter()
	relay, a, b := l.hosts[0], l.hosts[1], l.hosts[2]
	l.describe = func(h *labHost, n *network.Node) {
		n.IsRelay = h == relay
		if h != relay {
			n.NAT = cluster.NAT{Inner: netip.MustParseAddr("192.168.1.10"), Outer: h.underlay()}
		}
	}

	l.recreateMesh(true)
	l.wantLargeDatagram(a.addr+":8083", l.containers[2])
	l.wantNoFindings("at first")

	l.sh(relay.kernel.enc.ns, "nft", "flush", "ruleset")
	if found, err := relay.kernel.Check(t.Context()); len(found) != 1 {
		t.Errorf("after a flush the check finds %v, %v; want the relay's rules", found, err)
	}

	var other net.PacketConn
	l.must(b.kernel.enc.ns.Do(func() (err error) { other, err = net.ListenPacket("udp4", ":7777"); return err }))
	defer other.Close()

	sendFrom := func(h *labHost) {
		c, err := dial(h.kernel.enc.ns, "udp", "", "10.0.0.3:7777")
		l.must(err)
		defer c.Close()
		_, _ = fmt.Fprint(c, h.id)
	}
	sendFrom(a)
	l.must(l.send(l.client, a.addr+":8083", "this comes later, by the same way"))
	sendFrom(relay)

	first := make([]byte, len(relay.id))
	l.must(other.SetDeadline(time.Now().Add(time.Minute)))
	if _, _, err := other.ReadFrom(first); string(first) != relay.id {
		t.Errorf("another port got %q, %v; want only the relay's own packet", first, err)
	}
}
