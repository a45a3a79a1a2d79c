package network

import (
	"encoding/binary"
	"hash/fnv"
	"net/netip"
)

// StickySlots is the number of buckets into which a sticky service hashes client addresses. It is prime, so that any
// step size visits every slot. Beyond a few hundred tasks, the shares become uneven.
const StickySlots = 1021

// StickySeed seeds the kernel's hash. It is the same everywhere, so a client reaches its task through any node.
const StickySeed = 0x53686f61

// StickyTable assigns each slot the index of a backend. The shares are about equal, and adding or removing a backend
// moves few slots of the others. The result depends only on backends and their order. backends must not be empty.
//
// This is Maglev hashing (Eisenbud et al., NSDI 2016, section 3.4): each backend has its own permutation of the
// slots, and they take turns claiming their next free one.
func StickyTable(backends []netip.Addr) []int {
	type order struct{ next, step uint32 }
	orders := make([]order, len(backends))
	for i, a := range backends {
		h := fnv.New64a()
		_, _ = h.Write(a.AsSlice())
		sum := binary.BigEndian.Uint64(h.Sum(nil))
		sum ^= sum >> 29 // adjacent addresses differ only in the low bits, which FNV mixes poorly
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
			left--
			if left == 0 {
				break
			}
		}
	}

	return slots
}
