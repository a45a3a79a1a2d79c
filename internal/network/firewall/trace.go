package firewall

import (
	"fmt"
	"slices"
	"strings"
)

// packet describes the first packet of a sample connection.
type packet struct {
	desc       string
	hook       string
	in, out    string // interface names; "" if unknown
	proto      string
	port       uint16 // destination port; 0 means any
	dnat       bool   // its destination was translated
	ipv6       bool
	asymmetric bool // the route back to its source uses another interface

	optional bool // see [Port]
}

// tristate is the result of a match. Its order makes min a logical AND and max a logical OR.
type tristate uint8

const (
	no tristate = iota
	maybe
	yes
)

func tristateOf(b bool) tristate {
	if b {
		return yes
	}
	return no
}

// outcome is the effect of a chain on a packet.
type outcome uint8

const (
	continues outcome = iota // with the calling chain's next rule, or the policy
	accepts
	drops
)

// maxDepth is the kernel's limit on nested jumps.
const maxDepth = 16

// tracer follows a packet through a ruleset. It treats a match that it cannot evaluate as false. An optimistic tracer
// treats it as true if that lets the packet through.
type tracer struct {
	rules      *Ruleset
	packet     packet
	optimistic bool
	culprit    string // the policy or rule that dropped the packet
	seen       map[*chain]outcome
}

// traceBaseChain follows the packet through a base chain and applies its policy.
func (t *tracer) traceBaseChain(c *chain) outcome {
	t.seen = map[*chain]outcome{}
	got := t.traceChain(c, 0)
	if got == continues && c.drop {
		t.culprit = "its policy"
		return drops
	}
	return got
}

func (t *tracer) traceChain(c *chain, depth int) outcome {
	if got, ok := t.seen[c]; ok || depth > maxDepth || c.name == ufwNotLocal {
		return got
	}

	t.seen[c] = continues // guards against loops, although the kernel rejects them
	got := continues
	for _, exprs := range c.rules {
		f, final := t.traceRule(c, exprs, depth)
		if final {
			got = f
			break
		}
	}

	t.seen[c] = got
	return got
}

// traceRule returns the outcome of a rule and whether it terminates the chain.
func (t *tracer) traceRule(c *chain, exprs []map[string]any, depth int) (outcome, bool) {
	matched := yes
	for _, e := range exprs {
		for kind, v := range e {
			switch kind {
			case "match":
				matched = min(matched, t.match(v))
			case "xt":
				matched = min(matched, t.matchXtables(v))
				if stringField(v, "type") == "target" && stringField(v, "name") == "REJECT" && matched == yes {
					return t.recordDrop(c), true
				}
			case "limit":
				matched = min(matched, maybe)
			case "vmap":
				if f, final := t.traceVerdictMap(c, v, matched, depth); final {
					return f, true
				}
			case "accept", "drop", "reject", "return", "jump", "goto":
				if f, final := t.traceVerdict(c, kind, v, matched, depth); final {
					return f, true
				}
			}

			if matched == no {
				return continues, false
			}
		}
	}

	return continues, false
}

// traceVerdict returns the outcome of a verdict, and whether it terminates the chain. matched is the result of the
// rule's conditions.
func (t *tracer) traceVerdict(c *chain, kind string, v any, matched tristate, depth int) (outcome, bool) {
	taken := matched == yes || matched == maybe && t.optimistic
	switch kind {
	case "accept":
		return accepts, taken
	case "drop", "reject":
		if matched != yes {
			return continues, false
		}

		return t.recordDrop(c), true
	case "return":
		return continues, taken
	}

	to := t.rules.chains[chainKey{c.family, c.table, stringField(v, "target")}]
	if to == nil || matched == no {
		return continues, false
	}

	culprit := t.culprit
	got := t.traceChain(to, depth+1)
	switch {
	case got == accepts && taken, got == drops && matched == yes:
		return got, true
	case got == drops:
		t.culprit = culprit
	}

	return continues, kind == "goto" && matched == yes
}

func (t *tracer) recordDrop(c *chain) outcome {
	t.culprit = "one of its rules"
	if c.hook == "" {
		t.culprit = "a rule of chain " + c.name
	}
	return drops
}

// traceVerdictMap looks the packet up in a verdict map and follows the verdict.
func (t *tracer) traceVerdictMap(c *chain, v any, matched tristate, depth int) (outcome, bool) {
	m, _ := v.(map[string]any)
	for _, e := range setElements(m["data"]) {
		pair, _ := e.([]any)
		if len(pair) != 2 {
			continue
		}

		verdict, _ := pair[1].(map[string]any)
		hit := min(matched, t.compare(m["key"], pair[0]))
		for kind, to := range verdict {
			if f, final := t.traceVerdict(c, kind, to, hit, depth); final && hit != no {
				return f, true
			}
		}

		if hit == yes {
			return continues, false
		}
	}

	return continues, false
}

// match evaluates a native nftables match.
func (t *tracer) match(v any) tristate {
	m, _ := v.(map[string]any)
	op, _ := m["op"].(string)
	if op != "==" && op != "!=" && op != "in" {
		return maybe
	}

	got := t.matchAny(m["left"], m["right"])
	if op == "!=" && got != maybe {
		return yes - got
	}

	return got
}

// matchAny compares left with a value, list or anonymous set. The elements of named sets are unknown.
func (t *tracer) matchAny(left, right any) tristate {
	list, several := right.([]any)
	if m, ok := right.(map[string]any); ok && m["set"] != nil {
		list = setElements(right)
		several = true
	}

	if name, ok := right.(string); ok && strings.HasPrefix(name, "@") {
		return maybe
	}
	if !several {
		return t.compare(left, right)
	}

	got := no
	for _, e := range list {
		got = max(got, t.compare(left, e))
	}

	return got
}

// setElements returns the elements of an anonymous set or map.
func setElements(v any) []any {
	m, _ := v.(map[string]any)
	list, _ := m["set"].([]any)
	return list
}

// compare evaluates whether the expression left equals value for the packet.
func (t *tracer) compare(left, value any) tristate {
	l, _ := left.(map[string]any)
	if parts, ok := l["concat"].([]any); ok {
		return t.compareConcat(parts, value)
	}

	masked, ok := l["&"].([]any)
	if ok && len(masked) == 2 && stringField(masked[0], "ct") != "" && masked[1] == value {
		return t.compare(masked[0], value)
	}

	switch {
	case stringField(l["fib"], "result") == "oif" && value == false: // "fib ... oif missing"
		flags, _ := l["fib"].(map[string]any)["flags"].([]any)
		reversePathCheck := slices.Contains(flags, any("saddr")) && slices.Contains(flags, any("iif"))
		return tristateOf(t.packet.asymmetric && reversePathCheck)
	case slices.Contains([]string{"icmp", "icmpv6"}, stringField(l["payload"], "protocol")): // no sample is ICMP
		return no
	case stringField(l["meta"], "key") == "iifname":
		return matchInterface(t.packet.in, value)
	case stringField(l["meta"], "key") == "oifname":
		return matchInterface(t.packet.out, value)
	case stringField(l["meta"], "key") == "nfproto":
		return tristateOf((value == "ipv6") == t.packet.ipv6)
	case stringField(l["meta"], "key") == "protocol":
		return tristateOf((value == "ip6") == t.packet.ipv6)
	case stringField(l["meta"], "key") == "l4proto",
		stringField(l["payload"], "protocol") == "ip" && stringField(l["payload"], "field") == "protocol",
		stringField(l["payload"], "field") == "nexthdr":
		return tristateOf(value == t.packet.proto)
	case stringField(l["ct"], "key") == "state":
		return tristateOf(value == "new")
	case stringField(l["ct"], "key") == "status":
		if value == "dnat" {
			return tristateOf(t.packet.dnat)
		}
	case stringField(l["payload"], "field") == "dport":
		return t.matchPort(stringField(l["payload"], "protocol"), value)
	}

	return maybe
}

func (t *tracer) compareConcat(parts []any, value any) tristate {
	m, _ := value.(map[string]any)
	values, _ := m["concat"].([]any)
	if len(values) != len(parts) {
		return maybe
	}

	got := yes
	for i := range parts {
		got = min(got, t.compare(parts[i], values[i]))
	}

	return got
}

// matchInterface compares an interface name with a pattern, which may end in "*".
func matchInterface(name string, value any) tristate {
	pattern, ok := value.(string)
	if !ok {
		return maybe
	}

	if name == "" {
		if strings.HasPrefix(pattern, "shoal") || pattern == "lo" {
			return no
		}

		return maybe
	}

	if prefix, ok := strings.CutSuffix(pattern, "*"); ok {
		return tristateOf(strings.HasPrefix(name, prefix))
	}

	return tristateOf(name == pattern)
}

func (t *tracer) matchPort(proto string, value any) tristate {
	if proto != "th" && proto != t.packet.proto {
		return no
	}
	if t.packet.port == 0 {
		return maybe
	}

	switch v := value.(type) {
	case float64:
		return tristateOf(v == float64(t.packet.port))
	case map[string]any:
		if r, _ := v["range"].([]any); len(r) == 2 {
			low, ok1 := r[0].(float64)
			high, ok2 := r[1].(float64)
			if ok1 && ok2 {
				return tristateOf(low <= float64(t.packet.port) && float64(t.packet.port) <= high)
			}
		}
	}

	return maybe
}

// matchXtables evaluates an iptables extension, for which nft lists only the name. Conntrack matches nearly always
// test for established or invalid connections, so they are taken to miss a first packet.
func (t *tracer) matchXtables(v any) tristate {
	if stringField(v, "type") == "match" && slices.Contains([]string{"conntrack", "state"}, stringField(v, "name")) {
		return no
	}
	if stringField(v, "type") == "match" && stringField(v, "name") == "comment" || stringField(v, "type") == "target" {
		return yes
	}
	return maybe
}

// stringField returns a field of the JSON object v as a string, or "" if it is missing.
func stringField(v any, key string) string {
	m, _ := v.(map[string]any)
	switch s := m[key].(type) {
	case string:
		return s
	case nil:
		return ""
	default:
		return fmt.Sprint(s)
	}
}
