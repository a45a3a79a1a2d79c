package node

import (
	"net/netip"
	"testing"
)

func TestMayReplace(t *testing.T) {
	for _, c := range []struct {
		from, to string
		want     bool
	}{
		{"10.0.0.1", "192.168.0.2", true},
		{"1.2.3.4", "1.2.3.5", true},
		{"10.0.0.1", "1.2.3.5", false},
		{"10.0.0.1", "fd00::1", false},
		{"10.0.0.1", "127.0.0.1", false},
	} {
		if got := mayReplace(netip.MustParseAddr(c.from), netip.MustParseAddr(c.to)); got != c.want {
			t.Errorf("from %s to %s: got %t, want %t", c.from, c.to, got, c.want)
		}
	}
}
