// Package framefilter checks the Ethernet frames between a container and its bridge: it keeps tasks apart, and
// containers from forging their source.
//
// The filters are tc programs on the host's end of a container's interface. Unlike rules of nftables, they come and go
// with that interface, cost a start no transaction, and hold while a firewall's reload has flushed the ruleset.
// See docs/internals/design/networks.md.
package framefilter

import (
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// Byte offsets in a frame (RFC 894, 826, 791, 8200 and 4861). The kernel has removed one VLAN tag by then.
const (
	destMAC, sourceMAC, etherType, vlanID = 0, 6, 12, 14
	arpSenderMAC, arpSender, arpTarget    = 22, 28, 38
	source4, dest4                        = 26, 30
	nextHeader, source6, dest6            = 20, 22, 38 // the hop limit follows nextHeader
	icmp6Type, ndpTarget                  = 54, 62

	// packetType is no place in the frame, but SKF_AD_OFF + SKF_AD_PKTTYPE.
	packetType = 1<<32 - 0x1000 + 4
)

// From RFC 4861. Receivers accept neighbor discovery only with its hop limit.
const (
	ndpSolicitation, ndpAdvertisement = 135, 136
	ndpHopLimit                       = 255
)

var (
	isIPv4, isIPv6, isARP = carries(unix.ETH_P_IP), carries(unix.ETH_P_IPV6), carries(unix.ETH_P_ARP)

	// isHosts holds for a frame that the host has made, or that was addressed to one of its interfaces.
	isHosts = has(packetType, 0, 0, 0, unix.PACKET_HOST)
)

func carries(protocol uint16) condition { return has(etherType, byte(protocol>>8), byte(protocol)) }

func isICMP6(kind byte) condition {
	return slices.Concat(isIPv6, has(nextHeader, unix.IPPROTO_ICMPV6), has(icmp6Type, kind))
}

// GuardLoopback returns the filter that drops packets from or to 127.0.0.0/8, which route_localnet would let in.
//
// It belongs on a bridge's ports, not on the bridge: with br_netfilter, legitimate replies are translated back to
// 127.0.0.1 before they reach the bridge's own interface.
func GuardLoopback() Program { return slices.Concat(dropLoopback(), pass) }

func dropLoopback() Program {
	dropPriorityTag := when(hasBits(vlanID, []byte{0, 0}, []byte{0x0f, 0xff}), drop) // it could hide any packet
	return slices.Concat(
		when(carries(unix.ETH_P_8021Q), dropPriorityTag),
		when(carries(unix.ETH_P_8021AD), dropPriorityTag),
		when(isIPv4, when(has(source4, 127), drop), when(has(dest4, 127), drop)),
	)
}

// Port describes a container on a bridge that has isolated ones.
type Port struct {
	// BridgeMAC and Gateways are the host's addresses on the bridge, with their prefix lengths.
	BridgeMAC net.HardwareAddr
	Gateways  []netip.Prefix

	// MAC and Addrs are the only sources that the container may use. Without a MAC it may use any.
	MAC   net.HardwareAddr
	Addrs []netip.Addr

	// IsIsolated lets the container exchange frames only with the host.
	IsIsolated bool
}

// Received returns the filter for the frames that the container gets.
//
// It cannot go by their source, nor be left to the bridge's own isolation of ports: with br_netfilter, a packet for a
// published port is translated and then bridged to a neighbor, with its sender's MAC address.
func (p Port) Received() Program {
	if !p.IsIsolated {
		return pass
	}
	return slices.Concat(require(isHosts), pass)
}

// Sent returns the filter for the frames that the container sends. It includes [GuardLoopback].
func (p Port) Sent() Program {
	return slices.Concat(
		when(isHosts, drop), // the port's own MAC address would be a second way to the host
		p.checkSource(),
		dropLoopback(),
		when(has(destMAC, p.BridgeMAC...), p.dropDetours(), pass),
		p.checkNeighborFrames(),
		pass,
	)
}

// checkSource drops the frames that claim another's address.
func (p Port) checkSource() Program {
	if p.MAC == nil {
		return nil
	}

	requireOwn := func(offset uint32, isFamily func(netip.Addr) bool) Program {
		var own []condition
		for _, a := range p.Addrs {
			if isFamily(a) {
				own = append(own, has(offset, a.AsSlice()...))
			}
		}
		return require(own...)
	}

	var dropExtensions Program // behind which an advertisement could hide
	for _, header := range []byte{unix.IPPROTO_HOPOPTS, unix.IPPROTO_ROUTING, unix.IPPROTO_FRAGMENT, unix.IPPROTO_DSTOPTS} {
		dropExtensions = append(dropExtensions, when(has(nextHeader, header, ndpHopLimit), drop)...)
	}

	return slices.Concat(
		require(has(sourceMAC, p.MAC...)),
		when(isIPv4, requireOwn(source4, netip.Addr.Is4)),
		when(isARP, require(has(arpSenderMAC, p.MAC...)), requireOwn(arpSender, netip.Addr.Is4)),
		when(isIPv6, requireOwn(source6, netip.Addr.Is6), dropExtensions,
			when(isICMP6(ndpAdvertisement), requireOwn(ndpTarget, netip.Addr.Is6))),
	)
}

// dropDetours drops the packets that the host would route back to a neighbor on the bridge.
func (p Port) dropDetours() (program Program) {
	for _, gateway := range p.Gateways {
		family, dest := isIPv4, uint32(dest4)
		if gateway.Addr().Is6() {
			family, dest = isIPv6, dest6
		}

		onlyGateway := require(has(dest, gateway.Addr().AsSlice()...))
		program = append(program, when(family, when(within(dest, gateway), onlyGateway))...)
	}

	return program
}

// checkNeighborFrames decides on the frames that are not addressed to the host. An isolated container may only ask
// for its gateway.
func (p Port) checkNeighborFrames() Program {
	if !p.IsIsolated {
		return nil
	}

	var questions []condition
	for _, gateway := range p.Gateways {
		if a := gateway.Addr(); a.Is4() {
			questions = append(questions, slices.Concat(isARP, has(arpTarget, a.AsSlice()...)))
		} else {
			questions = append(questions, slices.Concat(isICMP6(ndpSolicitation), has(ndpTarget, a.AsSlice()...)))
		}
	}

	return require(questions...)
}
