package overlay

import (
	"strings"
	"testing"
)

// systemd-networkd spares only rules of the protocol kernel, which older daemons do not set.
func TestTheReplyRuleIsTheKernels(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	l.apply()

	check := func(when, family string) {
		got := l.sh(h.Namespace, "ip", family, "-d", "rule", "show", "table", "200")
		if strings.Count(got, "\n") != 1 || !strings.Contains(got, "proto kernel") {
			t.Errorf("%s, ip %s: got %q, want one rule with proto kernel", when, family, got)
		}
	}

	for _, family := range []string{"-4", "-6"} {
		check("at first", family)
		l.sh(h.Namespace, "ip", family, "rule", "del", "table", "200")
		l.sh(h.Namespace, "ip", family, "rule", "add", "priority", "200", "fwmark", "0x10000/0xffff0000",
			"iif", "shoal-gw", "table", "200")
		l.must(h.kernel.repair(t.Context()))
		check("after an older daemon", family)
	}
}
