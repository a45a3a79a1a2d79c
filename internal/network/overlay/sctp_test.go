package overlay

import (
	"encoding/binary"
	"hash/crc32"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// Chunks of SCTP (RFC 9260).
const (
	sctpInit    = 1
	sctpInitAck = 2
)

// sctpPacket builds an INIT or INIT ACK packet. Raw packets work even without SCTP sockets in the kernel, since only
// conntrack has to understand them.
func sctpPacket(from, to uint16, chunk byte, verification, initiate uint32) []byte {
	b := binary.BigEndian.AppendUint16(nil, from)
	b = binary.BigEndian.AppendUint16(b, to)
	b = binary.BigEndian.AppendUint32(b, verification)
	b = append(b, 0, 0, 0, 0, chunk, 0, 0, 20)
	b = binary.BigEndian.AppendUint32(b, initiate)
	b = binary.BigEndian.AppendUint32(b, 64<<10) // receiver window
	b = append(b, 0, 1, 0, 1)                    // streams
	b = binary.BigEndian.AppendUint32(b, 1)      // first transmission number
	binary.LittleEndian.PutUint32(b[8:], crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// rawSCTP opens a raw SCTP socket in a namespace, in the family of addr.
func (l *lab) rawSCTP(ns *netns.Namespace, addr string) net.PacketConn {
	l.t.Helper()
	proto, all := "ip4:132", "0.0.0.0"
	if strings.Contains(addr, ":") {
		proto, all = "ip6:132", "::"
	}

	var c net.PacketConn
	l.must(ns.Do(func() (err error) {
		c, err = net.ListenPacket(proto, all)
		return err
	}))
	l.t.Cleanup(func() { _ = c.Close() })
	return c
}

// TestSCTP starts an association through the routing mesh and through a VIP. The task must see the client's address,
// and the reply must come from the address that the client used.
func TestSCTP(t *testing.T) {
	l := newOverlayLab(t, 2)
	l.enableIPv6()
	id := l.addOverlay(1)
	caller := l.runIn(l.hosts[0], "asker", id, "10.1.1.11")
	server := l.run(l.hosts[1], "server", "10.77.0.12")
	named := l.runIn(l.hosts[1], "named", id, "10.1.1.12")
	l.change(id, func(o *network.Overlay) {
		o.VIPs = []network.VIP{{
			Addr:     netip.MustParseAddr("10.1.1.2"),
			Backends: []netip.Addr{netip.MustParseAddr("10.1.1.12")},
		}}
	})
	for _, h := range l.hosts {
		d := l.desiredOn(h)
		d.Ingress = l.desired(h, meshPort{"sctp", 9900, []*labContainer{server}}).Ingress
		l.must(h.kernel.Apply(t.Context(), d))
	}

	for _, c := range []struct {
		name       string
		from       *netns.Namespace
		to         string
		port       uint16
		server     *labContainer
		serverPort uint16
		seen       string
	}{
		{"a published port", l.client, l.hosts[0].addr, 9900, server, 80, clientAddr},
		{"a published port over IPv6", l.client, l.hosts[0].addr6(), 9900, server, 80, client6},
		{"a virtual address", caller.Namespace, "10.1.1.2", 9901, named, 9901, "10.1.1.11"},
	} {
		client, task := l.rawSCTP(c.from, c.to), l.rawSCTP(c.server.Namespace, c.to)
		receive := func(s net.PacketConn, server string) (packet []byte, from string) {
			t.Helper()
			l.must(s.SetReadDeadline(time.Now().Add(ioTimeout)))
			buf := make([]byte, 2048)
			n, a, err := s.ReadFrom(buf)
			if err != nil {
				t.Fatalf("%s: %s: %v", c.name, server, err)
			}

			return buf[:n], a.String()
		}
		_, err := client.WriteTo(sctpPacket(40000, c.port, sctpInit, 0, 7), &net.IPAddr{IP: net.ParseIP(c.to)})
		l.must(err)
		got, from := receive(task, "the task")
		if to := binary.BigEndian.Uint16(got[2:]); to != c.serverPort || from != c.seen || got[12] != sctpInit {
			t.Errorf("%s: the task is asked at port %d by %s with chunk %d", c.name, to, from, got[12])
		}

		_, err = task.WriteTo(sctpPacket(c.serverPort, 40000, sctpInitAck, 7, 9), &net.IPAddr{IP: net.ParseIP(from)})
		l.must(err)
		got, from = receive(client, "the client")
		if by := binary.BigEndian.Uint16(got); by != c.port || from != c.to || got[12] != sctpInitAck {
			t.Errorf("%s: the answer is of port %d of %s with chunk %d", c.name, by, from, got[12])
		}
	}
}
