package virtual_test

import (
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/virtual"
)

// TestArrange checks that the result is a permutation in which remaining backends keep their position if it still
// exists.
func TestArrange(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		backends := rapid.SliceOfDistinct(rapid.Custom(func(t *rapid.T) netip.Addr {
			return netip.AddrFrom4([4]byte{10, 0, 0, rapid.Byte().Draw(t, "address")})
		}), func(a netip.Addr) netip.Addr { return a })
		old, now := backends.Draw(t, "old"), backends.Draw(t, "now")
		sticky := rapid.Bool().Draw(t, "sticky")
		got := virtual.Arrange([]network.VIP{{Addr: vip, Backends: old}}, []network.VIP{{
			Addr:     vip,
			Backends: now,
			Sticky:   sticky,
		}})[0].Backends
		if sticky {
			if !slices.Equal(got, now) {
				t.Fatalf("a sticky service has %v", got)
			}

			return
		}

		a, b := slices.SortedFunc(slices.Values(got), netip.Addr.Compare), slices.SortedFunc(slices.Values(now),
			netip.Addr.Compare)
		if !slices.Equal(a, b) {
			t.Fatalf("%v, want those of %v", got, now)
		}

		for i, a := range old[:min(len(old), len(now))] {
			if slices.Contains(now, a) && got[i] != a {
				t.Fatalf("%s was moved: %v", a, got)
			}
		}
	})
}
