// Package overhead says how much longer packets are in the tunnels between nodes, for who makes the tunnels and for who only looks
// at a host. It imports nothing of ours.
package overhead

import "net/netip"

// All are in bytes.
const (
	// VXLAN is what a tunnel over IPv4 adds to a packet: the headers of IPv4, UDP, VXLAN and Ethernet (RFC 7348).
	VXLAN = 20 + 8 + 8 + 14
	// ipv6 is what the header of IPv6 is longer by than that of IPv4 (RFC 8200).
	ipv6 = 20
	// wireGuard is what an encrypted packet is longer by: the headers of IPv6, over which it may go, and UDP, and its own.
	wireGuard = 40 + 8 + 32
)

// Of is that of the tunnels that come from an address, which is zero if it is not known, or of encrypted ones: these are in
// WireGuard, and within it always over IPv4.
func Of(from netip.Addr, encrypted bool) int {
	switch {
	case encrypted:
		return VXLAN + wireGuard
	case from.Is6():
		return VXLAN + ipv6
	}
	return VXLAN
}
