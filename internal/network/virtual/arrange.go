package virtual

import (
	"net/netip"

	"shoal.dev/shoal/internal/network"
)

// Arrange returns vips with their backends in an order in which as few as can be have another place than in old: the kernel
// picks them by number, so that [Change] has little to write. Those of sticky services stay in their order, which matters.
func Arrange(old, vips []network.VIP) []network.VIP {
	was := make(map[netip.Addr][]netip.Addr, len(old))
	for _, v := range old {
		was[v.Addr] = v.Backends
	}

	out := make([]network.VIP, len(vips))
	for i, v := range vips {
		if !v.Sticky {
			v.Backends = arrange(was[v.Addr], v.Backends)
		}

		out[i] = v
	}

	return out
}

func arrange(old, now []netip.Addr) []netip.Addr {
	left := make(map[netip.Addr]bool, len(now)) // without a place
	for _, a := range now {
		left[a] = true
	}

	out := make([]netip.Addr, len(now))
	for i, a := range old[:min(len(old), len(now))] {
		if left[a] {
			out[i], left[a] = a, false
		}
	}

	free := 0
	for _, a := range now {
		if left[a] {
			for out[free].IsValid() {
				free++
			}

			out[free] = a
		}
	}

	return out
}
