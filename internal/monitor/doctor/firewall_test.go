package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestForecastFirewall(t *testing.T) {
	const (
		rule     = `{"rule": {"family": "ip", "table": "filter", "chain": "FORWARD", "comment": %q, "expr": [%s]}}`
		from     = `{"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": "shoal*"}}, `
		to       = `{"match": {"op": "==", "left": {"meta": {"key": "oifname"}}, "right": "shoal*"}}, `
		port     = `{"match": {"op": "==", "left": {"payload": {"protocol": "tcp", "field": "dport"}}, "right": 5432}}, `
		stranger = `{"match": {"op": "!=", "left": {"payload": {"protocol": "ip", "field": "saddr"}}, "right": "1.1.1.1"}}, `
		chain    = `{"chain": {"family": "ip", "table": "filter", "name": "FORWARD", "hook": "forward", "policy": "drop"}}`
	)
	accept := func(side string) string { return fmt.Sprintf(rule, "shoal: firewall=manage", side+`{"accept": null}`) }
	drop := func(matches string) string { return fmt.Sprintf(rule, "", matches+`{"drop": null}`) }

	for name, c := range map[string]struct{ rules, want []string }{
		"defaults alone":    {[]string{accept(from), accept(to), drop("")}, nil},
		"a rule that holds": {[]string{drop(to + port), accept(from), accept(to)}, nil},
		"a rule passed over": {
			[]string{accept(from), accept(to), drop(to + port)},
			[]string{"your rules in FORWARD will close 15432/tcp"},
		},
		"one on addresses": {
			[]string{accept(from), accept(to), drop(to + port + stranger)},
			[]string{"your rules in FORWARD will apply, and may close for some addresses or ports: 15432/tcp"},
		},
		"a plain chain": {
			[]string{accept(from), drop(to + port)},
			[]string{`"manage" will overrule a chain's default, which has kept closed 8080/tcp, ` +
				"containers' connections to the outside"},
		},
	} {
		h := healthyHost()
		h.stubCommand("nft -j -t list ruleset", `{"nftables": [`+chain+","+strings.Join(c.rules, ",")+"]}", nil)
		ports := []PublishedPort{{Proto: "tcp", Number: 15432, Target: 5432}, {Proto: "tcp", Number: 8080, Target: 80}}

		var got []string
		for _, f := range h.ForecastFirewall(t.Context(), &Facts{Published: ports}) {
			got = append(got, f.Found)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
