package network

import (
	"hash/fnv"
	"net"
	"net/netip"
)

// MAC derives a locally administered MAC address from a. For IPv4 it is 02:42 followed by the address, as in Docker;
// for IPv6, 02:46 followed by a hash. Thus tunnels need no address resolution, and a reused IP address keeps its MAC
// address.
func MAC(a netip.Addr) net.HardwareAddr {
	if a.Is6() {
		b := a.As16()
		h := fnv.New32a()
		h.Write(b[:]) // a hash.Hash never fails
		return h.Sum([]byte{0x02, 0x46})
	}
	b := a.As4()
	return net.HardwareAddr{0x02, 0x42, b[0], b[1], b[2], b[3]}
}
