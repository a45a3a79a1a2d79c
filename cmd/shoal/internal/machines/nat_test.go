package machines

import (
	"net/netip"
	"strings"
	"testing"
)

func TestRolesBehindNAT(t *testing.T) {
	for args, want := range map[string]string{
		"192.168.1.10 198.51.100.1 192.168.1.10":                          "wmw",
		"198.51.100.1 198.51.100.2 100.64.0.3":                            "mww",
		"192.168.1.10 198.51.100.1 198.51.100.2 198.51.100.3":             "wmmm",
		"198.51.100.1 198.51.100.2 192.168.1.10,addr=203.0.113.7":         "mmm",
		"10.0.0.1 10.0.0.2 192.168.1.10":                                  "mmm",
		"10.0.0.1,addr=198.51.100.1 10.0.1.2 10.0.2.3":                    "mmm",
		"198.51.100.1,addr=wg0 192.168.1.10,addr=wg0 172.16.0.9,addr=wg0": "mmm",
	} {
		var machines []*machine
		for arg := range strings.FieldsSeq(args) {
			parsed, err := parseTarget(arg)
			if err != nil {
				t.Fatal(err)
			}

			m := &machine{target: parsed, sshAddr: netip.MustParseAddr(parsed.host)}
			m.facts.Addrs = []netip.Addr{m.sshAddr}
			machines = append(machines, m)
		}

		guessNAT(machines, nil)
		err := assignRoles(machines, 0)
		got := ""
		for _, m := range machines {
			got += string(m.joinsAs[:1])
		}

		if err != nil || got != want || founder(machines) != machines[strings.Index(want, "m")] {
			t.Errorf("%s: got %s, founded by %s, %v; want %s", args, got, founder(machines).host, err, want)
		}
	}
}
