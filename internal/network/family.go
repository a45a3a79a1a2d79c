package network

import (
	"net/netip"
)

// Family is an address family. Its values are the kernel's AF_INET and AF_INET6.
type Family int

// The address families.
const (
	IPv4 Family = 2
	IPv6 Family = 10
)

// Families lists both families, IPv4 first.
var Families = [...]Family{IPv4, IPv6}

// FamilyOf returns the family of a, which must be valid.
func FamilyOf(a netip.Addr) Family {
	if a.Is4() {
		return IPv4
	}
	return IPv6
}

// String implements [fmt.Stringer].
func (f Family) String() string {
	if f == IPv4 {
		return "IPv4"
	}
	return "IPv6"
}

// Unspecified returns the family's wildcard address, 0.0.0.0 or ::.
func (f Family) Unspecified() netip.Addr {
	if f == IPv4 {
		return netip.IPv4Unspecified()
	}
	return netip.IPv6Unspecified()
}

// MaxHostAddrs limits how many addresses per family a host reports to the swarm.
const MaxHostAddrs = 32
