package firewall

import (
	"fmt"
	"slices"
	"strings"
)

// packet describes the first packet of a sample connection.
type packet struct {
	desc         string
	hook         string
	in, out      string // interface names; "" if unknown
	proto        string
	port         uint16 // destination port; 0 means any
	originalPort uint16 // the same before any translation
	isReply      bool   // it is the first reply instead
	dnat         bool   // its destination was translated
	ipv6         bool
	asymmetric   bool // the route back to its source uses another interface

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

func (s tristate) negateIf(b bool) tristate {
	if b {
		return yes - s
	}
	return s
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

// fate says what a base chain does to a packet.
type fate struct {
	isDropped    bool   // unless a rule that cannot be evaluated accepts it
	isCertain    bool   // it is dropped, and there is no such rule
	isDeliberate bool   // a specific rule drops it, and not the chain's default
	culprit      *chain // has the rule that drops it; nil for the policy
	index        int    // in the base chain, of the rule before which an accept would save it

	doubts    int    // drops on its way whose conditions cannot be evaluated
	suspect   *chain // has the last of them
	namesPort bool   // a rule on its way is about its port
}

// trace follows a packet through a base chain.
func (r *Ruleset) trace(base *chain, p packet) fate {
	if p.hook != base.hook || base.family == "ip" && p.ipv6 || base.family == "ip6" && !p.ipv6 {
		return fate{}
	}

	t := tracer{rules: r, packet: p}
	if t.traceBaseChain(base) != drops {
		return t.fate
	}

	defaultIndex, _ := r.findDefault(base)
	t.index, t.isDeliberate = min(t.index, defaultIndex), t.culprit != nil && t.index < defaultIndex
	if t.isDeliberate && base.tableKey == firewalldTable && t.culprit != base { // each zone has a default of its own
		t.isDeliberate = isFirewalldDenial(t.culprit.name)
	}
	if r.assumesZone && base.chainKey == firewalldForward && !t.isDeliberate {
		return t.fate
	}

	optimist := tracer{rules: r, packet: p, optimistic: true}
	t.isDropped, t.isCertain = true, optimist.traceBaseChain(base) == drops
	return t.fate
}

// tracer follows a packet through a ruleset. It treats a match that it cannot evaluate as false. An optimistic tracer
// treats it as true if that lets the packet through.
type tracer struct {
	fate
	rules       *Ruleset
	packet      packet
	optimistic  bool
	portMatched bool // in the current rule
	seen        map[*chain]outcome
}

// traceBaseChain follows the packet through a base chain and applies its policy.
func (t *tracer) traceBaseChain(c *chain) outcome {
	t.seen = map[*chain]outcome{}
	got := t.traceChain(c, 0)
	if got == continues && c.drop {
		t.culprit, t.index = nil, len(c.rules)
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
	for i, ru := range c.rules {
		f, final := t.traceRule(c, ru, depth)
		if final {
			got, t.index = f, i // the base chain writes last
			break
		}
	}

	t.seen[c] = got
	return got
}

// traceRule returns the outcome of a rule and whether it terminates the chain.
func (t *tracer) traceRule(c *chain, ru *rule, depth int) (outcome, bool) {
	matched := yes
	t.portMatched = false
	for i := range ru.matches {
		matched = min(matched, t.matchExtension(&ru.matches[i]))
	}

	for _, e := range ru.exprs {
		for kind, v := range e {
			switch kind {
			case "match":
				matched = min(matched, t.match(v))
			case "limit", "xt":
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
	if matched == no {
		return continues, false
	}

	t.namesPort = t.namesPort || t.portMatched
	taken := matched == yes || t.optimistic
	switch kind {
	case "accept":
		return accepts, taken
	case "drop", "reject":
		if matched != yes {
			t.doubts, t.suspect = t.doubts+1, c
			return continues, false
		}

		t.culprit = c
		return drops, true
	case "return":
		return continues, taken
	}

	to := t.rules.chains[chainKey{c.tableKey, stringField(v, "target")}]
	if to == nil {
		return continues, false
	}

	got := t.traceChain(to, depth+1)
	switch {
	case got == accepts && taken, got == drops && matched == yes:
		return got, true
	case got == drops:
		t.doubts, t.suspect = t.doubts+1, c
	}

	return continues, kind == "goto" && matched == yes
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

	left, _ := m["left"].(map[string]any)
	header := stringField(left["payload"], "protocol")
	if header == "ip" && t.packet.ipv6 || header == "ip6" && !t.packet.ipv6 {
		return no
	}

	return t.matchAny(left, m["right"]).negateIf(op == "!=")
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
	case stringField(l["meta"], "key") == "iifname", stringField(l["meta"], "key") == "iif":
		return matchInterface(t.packet.in, value)
	case stringField(l["meta"], "key") == "oifname", stringField(l["meta"], "key") == "oif":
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
		return tristateOf(value == "new" && !t.packet.isReply || value == "established" && t.packet.isReply)
	case stringField(l["ct"], "key") == "proto-dst" && stringField(l["ct"], "dir") == "original":
		return t.matchPort("th", t.packet.originalPort, value)
	case stringField(l["ct"], "key") == "status":
		if value == "dnat" {
			return tristateOf(t.packet.dnat)
		}
	case stringField(l["payload"], "field") == "dport":
		return t.matchPort(stringField(l["payload"], "protocol"), t.packet.port, value)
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

func (t *tracer) matchPort(proto string, port uint16, value any) tristate {
	if proto != "th" && proto != t.packet.proto {
		return no
	}

	switch v := value.(type) {
	case float64:
		return t.matchRange(port, uint16(v), uint16(v))
	case map[string]any:
		if r, _ := v["range"].([]any); len(r) == 2 {
			low, ok1 := r[0].(float64)
			high, ok2 := r[1].(float64)
			if ok1 && ok2 {
				return t.matchRange(port, uint16(low), uint16(high))
			}
		}
	}

	return maybe
}

// matchRange evaluates whether one of the packet's ports is in a range.
func (t *tracer) matchRange(port, low, high uint16) tristate {
	switch {
	case t.packet.isReply: // goes to a random port
		return no
	case port == 0:
		return maybe
	case port < low || port > high:
		return no
	}

	t.portMatched = true
	return yes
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
