package overlay

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/balance"
)

// systemd-networkd spares only rules of the protocol kernel, which older daemons do not set.
func TestTheReplyRuleIsTheKernels(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.apply()

	check := func(when, family string) {
		got := l.sh(h.Namespace, "ip", family, "-d", "rule", "show", "iif", "shoal-gw")
		if strings.Count(got, "\n") != 1 || !strings.Contains(got, "lookup 8383 proto kernel") {
			t.Errorf("%s, ip %s: got %q, want one rule with proto kernel", when, family, got)
		}
	}

	for _, family := range []string{"-4", "-6"} {
		check("at first", family)
		l.sh(h.Namespace, "ip", family, "rule", "del", "table", "8383")
		l.sh(h.Namespace, "ip", family, "rule", "add", "priority", "200", "fwmark", "0x10000/0xffff0000",
			"iif", "shoal-gw", "table", "200")
		l.must(h.kernel.repair(t.Context()))
		check("after an older daemon", family)
	}
}

// Table 200 is a common choice for a second interface, and older daemons have their route there.
func TestTable200IsLeftToTheHost(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	h.runCommands(l, "ip rule add from 192.0.2.1 table 200", "ip route add blackhole default table 200")
	read := func() string { return l.sh(h.Namespace, "sh", "-c", "ip rule show table 200; ip route show table 200") }
	want := read()

	l.apply()
	if got := read(); got != want {
		t.Errorf("with a mesh: got %q, want %q", got, want)
	}

	h.runCommands(l, "ip rule del table 8383",
		"ip rule add priority 200 fwmark 0x10000/0xffff0000 iif shoal-gw table 200",
		fmt.Sprintf("ip route prepend default via %s dev shoal-vx onlink proto 83 table 200",
			balance.AnycastHop(network.IPv4)))
	l.must(h.kernel.repair(t.Context()))
	if got := read(); got != want {
		t.Errorf("after an older daemon: got %q, want %q", got, want)
	}

	l.must(h.kernel.removeMesh())
	if got := read(); got != want {
		t.Errorf("without a mesh: got %q, want %q", got, want)
	}
	l.must(h.kernel.repair(t.Context()))
}
