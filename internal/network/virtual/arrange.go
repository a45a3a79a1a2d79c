package virtual

import (
	"net/netip"

	"shoal.dev/shoal/internal/network"
)

// Arrange returns vips with their backends in an order in which as few as can be have another place than in old: the kernel
// picks them by number, so that [Change] has little to write. Those of sticky services stay in their order, which matters.
func Arrange(old, vips []network.VIP) []network.VIP {
	before := make(map[netip.Addr][]netip.Addr, len(old))
	for _, v := range old {
		before[v.Addr] = v.Backends
	}

	out := make([]network.VIP, len(vips))
	for i, v := range vips {
		if !v.Sticky {
			v.Backends = keepPositions(before[v.Addr], v.Backends)
		}

		out[i] = v
	}

	return out
}

func keepPositions(old, backends []netip.Addr) []netip.Addr {
	unplaced := make(map[netip.Addr]bool, len(backends)) // without a place
	for _, a := range backends {
		unplaced[a] = true
	}

	out := make([]netip.Addr, len(backends))
	for i, a := range old[:min(len(old), len(backends))] {
		if unplaced[a] {
			out[i], unplaced[a] = a, false
		}
	}

	free := 0
	for _, a := range backends {
		if unplaced[a] {
			for out[free].IsValid() {
				free++
			}

			out[free] = a
		}
	}

	return out
}
