package setup

import (
	"net"
	"net/netip"
)

// listAddrs returns the addresses of the machine's interfaces, or nil if they cannot be read.
func listAddrs() (addrs []netip.Addr) {
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			addrs = append(addrs, p.Addr())
		}
	}
	return addrs
}
