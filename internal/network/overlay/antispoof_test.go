package overlay

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// TestForeignTunnel checks that VXLAN packets from a host are accepted only while it is a node of the network.
func TestForeignTunnel(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	victim, at := containers[0], netip.MustParseAddr("10.1.1.11")
	// Give the external client a tunnel that is configured like a node's.
	nl := l.handle(l.client)
	o := l.nets[id]
	l.must(nl.LinkAdd(&netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{
		Name:         "vx",
		HardwareAddr: network.MAC(netip.MustParseAddr("10.1.1.66")),
		TxQLen:       -1,
	},
		VxlanId: int(o.VNI), Port: int(o.Port), SrcAddr: netip.MustParseAddr(clientAddr).AsSlice()}))
	vx, err := nl.LinkByName("vx")
	l.must(err)
	l.must(nl.AddrAdd(vx, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("10.1.1.66/24"))}))
	l.must(nl.LinkSetUp(vx))
	for _, n := range neighborEntries(vx.Attrs().Index, at, neighborAt(at.String(), l.hosts[0].addr)) {
		if n.Flags != netlink.NTF_MASTER {
			l.must(nl.NeighSet(n))
		}
	}

	send := func() {
		t.Helper()
		c, err := dial(l.client, "udp", "", at.String()+":80")
		l.must(err)
		defer c.Close()
		for range 20 {
			_, _ = fmt.Fprintln(c, "?") // a write may return the ICMP error of the previous one
		}
	}
	// A later round trip from a node acts as a barrier.
	arrives := func() bool {
		t.Helper()
		before := victim.datagram.Load()
		send()
		l.reaches(containers[1], at.String(), "c1", "10.1.1.12")
		return victim.datagram.Load() > before+1
	}
	if arrives() {
		t.Error("a packet from a non-member host was delivered")
	}

	l.change(id, func(o *network.Overlay) { o.VIPs = []network.VIP{{Addr: netip.MustParseAddr("10.1.1.2")}} })
	if arrives() {
		t.Error("after a network change, a packet from a non-member host was delivered")
	}

	// Control: the packets arrive once the client is a peer.
	d := l.desiredOn(l.hosts[0])
	grown := *d.Overlays[0]
	grown.Peers = append(grown.Peers, network.Peer{NodeID: "n9", Underlay: netip.MustParseAddr(clientAddr)})
	d.Overlays = []*network.Overlay{&grown}
	l.must(l.hosts[0].kernel.Apply(t.Context(), d))
	l.eventually("what a node sends arrives", arrives)
	l.must(l.hosts[0].kernel.Apply(t.Context(), l.desiredOn(l.hosts[0])))
	if arrives() {
		t.Error("a packet from a removed node was delivered")
	}
}

// TestSpoof checks that packets with a spoofed source reach neither local nor remote containers. As a control, they
// arrive once the rules are deleted.
func TestSpoof(t *testing.T) {
	l, id, containers := threeHostOverlay(t)
	from := containers[0]
	near := l.runIn(l.hosts[0], "c4", id, "10.1.1.14")
	l.sh(from.Namespace, "ip", "addr", "add", "10.1.1.12/32", "dev", "eth1") // another container's
	l.sh(from.Namespace, "ip", "addr", "add", "10.9.9.9/32", "dev", "eth1")  // unassigned
	for i, ctr := range []*labContainer{from, near} {
		l.sh(ctr.Namespace, "sysctl", "-q", "-w", "net.ipv6.conf.eth1.disable_ipv6=0")
		l.sh(ctr.Namespace, "ip", "addr", "add", fmt.Sprintf("fd00::%d/64", i+1), "dev", "eth1", "nodad")
	}

	var six net.PacketConn
	l.must(near.Do(func() (err error) {
		six, err = net.ListenPacket("udp6", "[::]:81")
		return err
	}))
	defer six.Close()
	arrives := func(source string, to *labContainer, addr string) bool {
		t.Helper()
		before := to.datagram.Load()
		c, err := dial(from.Namespace, "udp", source+":0", addr+":80")
		l.must(err)
		defer c.Close()
		for range 10 {
			_, _ = fmt.Fprintln(c, "?")
		}

		l.reaches(from, addr, to.id, "10.1.1.11") // acts as a barrier
		return to.datagram.Load() > before+1
	}
	sixArrives := func() bool {
		t.Helper()
		l.must(from.Do(func() error {
			c, err := net.Dial("udp6", "[fd00::2]:81")
			if err != nil {
				return err
			}
			defer c.Close()

			for range 10 {
				_, _ = fmt.Fprintln(c, "?")
			}

			return nil
		}))
		_ = six.SetReadDeadline(time.Now().Add(ioTimeout / 4))
		_, _, err := six.ReadFrom(make([]byte, 64))
		return err == nil
	}
	for _, source := range []string{"10.1.1.12", "10.9.9.9"} {
		for addr, to := range map[string]*labContainer{"10.1.1.14": near, "10.1.1.13": containers[2]} {
			if arrives(source, to, addr) {
				t.Errorf("c1's packet with spoofed source %s reached %s", source, to.id)
			}
		}
	}

	if sixArrives() {
		t.Error("IPv6 arrives on a network without it")
	}

	segmentNS, err := netns.Open(l.hosts[0].kernel.segmentPath(id))
	l.must(err)
	defer segmentNS.Close()
	l.sh(segmentNS, "nft", "delete", "table", "bridge", antiSpoofTable)
	l.eventually("without the rules it arrives", func() bool { return arrives("10.9.9.9", near, "10.1.1.14") })
	l.eventually("without the rules IPv6 arrives", sixArrives)
	l.must(l.hosts[0].kernel.repair(t.Context()))
	if arrives("10.9.9.9", near, "10.1.1.14") {
		t.Error("after the repair, c1's packet with spoofed source 10.9.9.9 was delivered")
	}
}

func TestAppendedAntiSpoofRulesMatchARewrite(t *testing.T) {
	l := newOverlayLab(t, 1)
	id := l.addOverlay(1)
	for i := range 5 {
		l.runIn(l.hosts[0], fmt.Sprintf("c%d", i), id, fmt.Sprintf("10.1.1.1%d", i))
	}

	seg := l.hosts[0].kernel.segments.get(id)
	if seg.pruneAbove != 6 {
		t.Errorf("the last rewrite had %d ports, want 3", seg.pruneAbove/2)
	}

	rules := func() []string {
		return slices.Sorted(strings.Lines(l.sh(seg.ns, "nft", "list", "table", "bridge", antiSpoofTable)))
	}
	appended := rules()
	l.must(seg.writeAntiSpoofRules())
	if rewritten := rules(); !slices.Equal(appended, rewritten) {
		t.Errorf("appended:\n%s\nrewritten:\n%s", appended, rewritten)
	}
}
