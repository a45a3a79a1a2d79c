// Package overhead computes how many bytes the tunnels between nodes add to a packet. It has no dependencies, so that
// host diagnostics can share it with the code that creates tunnels.
package overhead

import "net/netip"

// Header sizes in bytes.
const (
	// VXLAN is the overhead over IPv4: the IPv4, UDP, VXLAN and Ethernet headers (RFC 7348).
	VXLAN = 20 + 8 + 8 + 14
	// ipv6 is how much longer the IPv6 header is than the IPv4 header (RFC 8200).
	ipv6 = 20
	// wireGuard is the overhead in the worst case: the IPv6, UDP and WireGuard headers.
	wireGuard = 40 + 8 + 32
)

// Of returns the overhead of tunnels from the given address, which may be zero if unknown. Inside WireGuard, VXLAN
// always runs over IPv4.
func Of(from netip.Addr, encrypted bool) int {
	switch {
	case encrypted:
		return VXLAN + wireGuard
	case from.Is6():
		return VXLAN + ipv6
	}
	return VXLAN
}

// OfWireGuard returns what WireGuard alone adds to a packet from the given address. [Of] reserves the worst case.
func OfWireGuard(from netip.Addr) int {
	if from.Is6() {
		return wireGuard
	}
	return wireGuard - ipv6
}
