package network

import (
	"net/netip"
	"testing"
)

// TestSticky checks that slots are shared evenly and that removing a backend moves few slots of the others.
func TestSticky(t *testing.T) {
	var all []netip.Addr
	for i := range 50 {
		all = append(all, netip.AddrFrom4([4]byte{10, 0, 0, byte(10 + i)}))
	}

	for _, n := range []int{1, 2, 3, 10, 50} {
		slots, count := StickyTable(all[:n]), make([]int, n)
		for _, b := range slots {
			count[b]++
		}

		for b, c := range count {
			if c < StickySlots/n-1 || c > StickySlots/n+1 {
				t.Errorf("%d backends: number %d has %d of %d slots", n, b, c, StickySlots)
			}
		}

		if n == 1 {
			continue
		}

		moved := 0
		for i, b := range StickyTable(all[1:n]) {
			if slots[i] != 0 && slots[i] != b+1 {
				moved++
			}
		}

		if moved > StickySlots/10 {
			t.Errorf("%d backends: removing one moves %d of the others' %d slots", n, moved, StickySlots)
		}
	}
}
