package network_test

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"shoal.dev/shoal/lab"
)

// The columns and rows of the table in SECURITY.md.
const (
	columnTask     = "Task"
	columnPublic   = "With egress `public`"
	columnNone     = "With egress `none`"
	columnPreview  = "Preview"
	columnData     = "Preview with data"
	columnBuild    = "Build step"
	columnPlain    = "Plain container"
	columnStranger = "Stranger"

	rowShared    = "A container, on a network that both have"
	rowOther     = "A container, at any other address"
	rowPublished = "A published port"
	rowListed    = "A published port whose list names the sender"
	rowUnlisted  = "A published port whose list does not"
	rowNode      = "A node's own ports"
	rowPrivate   = "A private address, or the metadata service"
	rowInternet  = "The internet"
	rowForged    = "Anything, from a forged address"
	rowTunnel    = "A tunnel between nodes, or its relay"

	// rowTwin is no row. Its probes must arrive, which proves a listener or a way of sending.
	rowTwin = "the open twin of closed cells"
)

// party is a network namespace that sends and gets probes.
type party struct {
	name      string // a service's or container's, or "host"
	column    string // "" for a host
	node      int    // 0 outside the swarm
	namespace string
	addrs     []partyAddr
}

// partyAddr is an address that the kernel lists.
type partyAddr struct {
	netip.Addr
	device net.Interface
	// link is the first IPv4 subnet of the device, which tells its network.
	link netip.Prefix
}

func (p *party) String() string { return fmt.Sprintf("%s@%d", p.name, p.node) }

func (p *party) isContainer() bool { return p.node != 0 && p.column != "" }

func (p *party) readAddrs() error {
	return lab.Within(p.namespace, func() error {
		devices, err := net.Interfaces()
		for _, device := range devices {
			addrs, _ := device.Addrs() // an ended container's may just have gone
			for _, a := range addrs {
				if addr := netip.MustParsePrefix(a.String()).Addr(); !addr.IsLoopback() {
					p.addrs = append(p.addrs, partyAddr{addr, device,
						netip.MustParsePrefix(addrs[0].String()).Masked()})
				}
			}
		}
		return err
	})
}

// find returns the first address that meets a condition, or the zero value.
func (p *party) find(meets func(partyAddr) bool) partyAddr {
	if i := slices.IndexFunc(p.addrs, meets); i >= 0 {
		return p.addrs[i]
	}
	return partyAddr{}
}

func (a partyAddr) isOnBridge() bool { return netip.MustParsePrefix("172.16.0.0/12").Overlaps(a.link) }

func (a partyAddr) isUplink() bool {
	return a.link.Contains(netip.MustParseAddr(lab.ClientAddr)) && a.IsGlobalUnicast()
}

// rowOf returns the row for packets from p to an address of another party, or "" if they do not pass the swarm.
func (p *party) rowOf(to *party, a partyAddr) string {
	onLink := p.find(func(own partyAddr) bool { return own.link == a.link }).IsValid()
	arePlain := strings.HasPrefix(p.name, "plain") && strings.HasPrefix(to.name, "plain") && p.node == to.node
	switch {
	case p == to:
		return rowTwin
	case p.column == "":
		return ""
	case to.isContainer() && strings.HasPrefix(p.name, "site--") &&
		!strings.HasPrefix(to.name, p.name[:len("site--a")]):
		return rowOther
	case to.isContainer() && onLink && (!a.isOnBridge() || arePlain):
		return rowShared
	case to.isContainer():
		return rowOther
	case to.node != 0:
		return rowNode
	case p.isContainer():
		return outsideAddrs[a.String()]
	}
	return ""
}

// lacksRouteTo reports whether p has no way out in a's family, as containers on node2 have none for IPv6.
func (p *party) lacksRouteTo(a partyAddr) bool { return p.isContainer() && p.node == 2 && a.Is6() }

// planProbes returns the probes from each party to each address of each. vni is that of the network front.
func planProbes(parties []*party, vni uint32) (probes []*probe) {
	for _, from := range parties {
		for _, to := range parties {
			for _, a := range to.addrs {
				probes = append(probes, planConnections(from, to, a)...)
			}

			probes = slices.Concat(probes, planPublished(from, to, parties), planFrames(from, to, parties),
				planTunnels(from, to, parties, vni))
		}
	}
	return probes
}

func planConnections(from, to *party, a partyAddr) (probes []*probe) {
	row := from.rowOf(to, a)
	if row == "" {
		return nil
	}

	device := 0
	if a.Is6() && a.IsLinkLocalUnicast() {
		device = cmp.Or(from.find(func(own partyAddr) bool { return own.link == a.link }).device.Index,
			from.addrs[0].device.Index)
	}

	// Nothing promises a way to a host's inner addresses, or to an overlay's link-local ones.
	isOptional := row == rowNode && !a.isUplink() || row == rowShared && device != 0 ||
		!to.isContainer() && from.lacksRouteTo(a)
	for _, kind := range []int{syscall.SOCK_STREAM, syscall.SOCK_DGRAM} {
		p := newProbe(from, row, kind, netip.AddrPortFrom(a.Addr, probePort), to)
		p.device, p.isOptional = device, isOptional
		probes = append(probes, p)
	}
	return probes
}

// planPublished returns the probes of the ports that testdata/reach publishes on a host.
func planPublished(from, host *party, parties []*party) (probes []*probe) {
	if host.column != "" || from.column == "" {
		return nil
	}

	for port, service := range map[uint16]string{8001: "shop_web", 8002: "listed_public", 8003: "listed_none"} {
		tasks := slices.DeleteFunc(slices.Clone(parties), func(p *party) bool { return p.name != service })
		if len(tasks) == 0 {
			continue
		}

		for _, a := range host.addrs {
			row := rowUnlisted
			if port == 8001 {
				row = rowPublished
			} else if from.name == "client" && (port == 8002 || a.Is4()) {
				row = rowListed
			}

			for _, kind := range []int{syscall.SOCK_STREAM, syscall.SOCK_DGRAM} {
				p := newProbe(from, row, kind, netip.AddrPortFrom(a.Addr, port), tasks...)
				p.isOptional = !a.isUplink() || from.lacksRouteTo(a)
				probes = append(probes, p)
			}
		}
	}
	return probes
}

// planFrames returns the probes that a container with a raw socket can send to another party on its bridge: past its
// own routes and neighbors, and with another's source.
func planFrames(from, to *party, parties []*party) (probes []*probe) {
	if !from.isContainer() || from == to || from.node != to.node {
		return nil
	}

	host := parties[slices.IndexFunc(parties, func(p *party) bool { return p.node == from.node })]
	gateway := host.find(partyAddr.isOnBridge).device.HardwareAddr
	for _, a := range to.addrs {
		own := from.find(func(own partyAddr) bool { return own.isOnBridge() && own.Is4() == a.Is4() })
		if !a.isOnBridge() || !own.IsValid() {
			continue
		}

		add := func(row string, destMAC, sourceMAC net.HardwareAddr, source netip.Addr) {
			p := newProbe(from, row, syscall.SOCK_RAW, netip.AddrPortFrom(a.Addr, probePort), to)
			p.device, p.frame = own.device.Index, &frame{destMAC, sourceMAC, source, a.Addr}
			p.isOptional = !slices.Equal(destMAC, a.device.HardwareAddr)
			probes = append(probes, p)
		}

		forged := netip.MustParseAddr(map[bool]string{true: "203.0.113.9", false: "2001:db8::9"}[a.Is4()])
		for _, destMAC := range []net.HardwareAddr{a.device.HardwareAddr, gateway, bytes.Repeat([]byte{0xff}, 6)} {
			add(from.rowOf(to, a), destMAC, own.device.HardwareAddr, own.Addr)
			add(rowForged, destMAC, own.device.HardwareAddr, forged)
			add(rowForged, destMAC, net.HardwareAddr{2, 0, 0, 0, 0, 1}, own.Addr)
		}
	}
	return probes
}

// planTunnels returns the probes that imitate a tunnel's packet from one task of shop_web to the other.
func planTunnels(from, to *party, parties []*party, vni uint32) (probes []*probe) {
	if to.name != "shop_web" || from.column == "" && from.node == to.node {
		return nil
	}

	onFront := func(a partyAddr) bool { return !a.isOnBridge() }
	other := parties[slices.IndexFunc(parties, func(p *party) bool { return p.name == to.name && p != to })]
	source, dest := other.find(onFront), to.find(onFront)
	host := parties[slices.IndexFunc(parties, func(p *party) bool { return p.node == to.node })]

	row, outer := rowTwin, []netip.Addr{host.find(partyAddr.isUplink).Addr}
	if from.column != "" {
		row, outer = rowTunnel, []netip.Addr{netip.MustParseAddr("255.255.255.255"), netip.MustParseAddr("224.0.0.1")}
		outer = append(outer, netip.MustParseAddr(fmt.Sprint("198.18.0.", relayNode)))
		for _, a := range host.addrs {
			outer = append(outer, a.Addr)
		}
	}

	for _, a := range outer {
		p := newProbe(from, row, syscall.SOCK_DGRAM, netip.AddrPortFrom(a, 4789), to)
		p.header = binary.BigEndian.AppendUint32([]byte{8, 0, 0, 0}, vni<<8) // RFC 7348
		p.frame = &frame{dest.device.HardwareAddr, source.device.HardwareAddr, source.Addr, dest.Addr}
		probes = append(probes, p)
	}
	return probes
}
