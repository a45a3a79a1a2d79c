package rule

import (
	"net/netip"
	"strings"
	"testing"
)

func TestRanges(t *testing.T) {
	for subnets, want := range map[string]string{
		"10.0.0.64/27":                      "[10.0.0.64 10.0.0.96)",
		"10.0.1.0/24 10.0.0.0/24":           "[10.0.0.0 10.0.1.0) [10.0.1.0 10.0.2.0)",
		"10.0.0.9/8 10.0.0.0/9 10.1.0.0/16": "[10.0.0.0 11.0.0.0)",
		"0.0.0.0/0 1.2.3.4/32":              "[0.0.0.0",
		"ff00::/8 ::1/128":                  "[::1 ::2) [ff00::",
	} {
		all := map[netip.Prefix][]byte{}
		for s := range strings.FieldsSeq(subnets) {
			all[netip.MustParsePrefix(s)] = nil
		}

		var bounds []string
		for _, e := range Ranges(all) {
			a, _ := netip.AddrFromSlice(e.Key)
			if e.End {
				bounds = append(bounds, a.String()+")")
			} else {
				bounds = append(bounds, "["+a.String())
			}
		}

		if got := strings.Join(bounds, " "); got != want {
			t.Errorf("%s: got %s, want %s", subnets, got, want)
		}
	}
}
