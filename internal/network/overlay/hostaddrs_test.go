package overlay

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/network"
)

// TestOwnAddresses checks that Addrs omits container bridges, whose addresses repeat across hosts.
func TestOwnAddresses(t *testing.T) {
	l := newLab(t, 1)
	l.enableIPv6()
	h := l.hosts[0]
	h.runCommands(l, "ip addr add 203.0.113.9/32 dev lo", "ip link add docker0 type bridge",
		"ip addr add 172.17.0.1/16 dev docker0",
		"ip link add br-0123456789ab type bridge", "ip addr add 172.19.0.1/16 dev br-0123456789ab",
		"ip link add br-lan type bridge", "ip addr add 192.0.2.7/24 dev br-lan")
	want := "[192.0.2.7 198.18.77.1 203.0.113.9 ::1 fd77::1]"
	if got := fmt.Sprint(h.kernel.Addrs()); got != want {
		t.Errorf("%s, want %s", got, want)
	}

	for i := range 2 * network.MaxHostAddrs {
		h.runCommands(l, fmt.Sprintf("ip addr add 10.9.0.%d/32 dev lo", i+1))
	}

	got := h.kernel.Addrs()
	if len(got) != network.MaxHostAddrs+2 || !slices.Contains(got, netip.MustParseAddr("fd77::1")) {
		t.Errorf("of many: %v", got)
	}
}

func (h *labHost) runCommands(l *lab, commands ...string) {
	l.t.Helper()
	for _, c := range commands {
		l.sh(h.Namespace, strings.Fields(c)...)
	}
}
