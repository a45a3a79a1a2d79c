package network

import (
	"encoding/binary"
	"hash/fnv"
	"net/netip"
)

// StickySlots is into how many parts clients are divided, by a hash of their address, where a service wants each to stay
// with one task. It is prime, so that every step leads through all of them. From some hundred tasks on the shares are uneven.
const StickySlots = 1021

// StickySeed is what the kernel's hash begins with, the same on every node: a client finds its task through each.
const StickySeed = 0x53686f61

// StickyTable gives each slot one of the backends, by its index. Each backend has about as many slots as any other, and when one
// comes or goes few others' slots move. The backends must not be empty; the same ones, in the same order, give the same.
//
// It is the table of Maglev (Eisenbud et al., NSDI 2016, 3.4): each backend has its own order of all slots, and they take the
// next free one in turn.
func StickyTable(backends []netip.Addr) []int {
	type order struct{ next, step uint32 }
	orders := make([]order, len(backends))
	for i, a := range backends {
		h := fnv.New64a()
		_, _ = h.Write(a.AsSlice())
		sum := binary.BigEndian.Uint64(h.Sum(nil))
		sum ^= sum >> 29 // neighbours among addresses differ in the last bits only, which FNV mixes little
		sum *= 0xbf58476d1ce4e5b9
		orders[i] = order{uint32(sum>>32) % StickySlots, uint32(sum)%(StickySlots-1) + 1}
	}

	slots := make([]int, StickySlots)
	for i := range slots {
		slots[i] = -1
	}

	for left := StickySlots; left > 0; {
		for i := range orders {
			o := &orders[i]
			for slots[o.next] >= 0 {
				o.next = (o.next + o.step) % StickySlots
			}

			slots[o.next] = i
			if left--; left == 0 {
				break
			}
		}
	}

	return slots
}
