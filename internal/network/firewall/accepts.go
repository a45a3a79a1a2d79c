package firewall

import (
	"fmt"
	"slices"
	"strings"
)

// ruleComment marks our rules in the chains of other programs.
const ruleComment = "shoal: firewall=manage"

// effect says what a rule or a chain does, whatever the packet.
type effect uint8

const (
	idles    effect = iota
	logs            // and decides nothing
	dropsAll        // a catch-all
	decides         // on some packets
)

// effects remembers the effects of chains, which many rules may call.
type effects map[*chain]effect

func (r *Ruleset) classifyRule(c *chain, ru *rule, known effects) effect {
	got, isConditional := idles, len(ru.matches) > 0
	for _, expr := range ru.exprs {
		for kind, v := range expr {
			switch kind {
			case "counter":
			case "match", "limit":
				isConditional = true
			case "log":
				got = max(got, logs)
			case "drop", "reject":
				got = max(got, dropsAll)
			case "jump", "goto":
				got = max(got, r.classifyChain(r.chains[chainKey{c.tableKey, stringField(v, "target")}], known))
			default:
				return decides
			}
		}
	}

	if got == dropsAll && isConditional {
		return decides
	}
	return got
}

func (r *Ruleset) classifyChain(c *chain, known effects) effect {
	// Even a bare drop in DOCKER-USER is no default: it has closed Docker's ports, and so it closes ours.
	if c == nil || c.name == dockerUser {
		return decides
	}
	if got, ok := known[c]; ok {
		return got
	}

	known[c] = decides // guards against loops
	got := idles
	for i := 0; i < len(c.rules) && got < dropsAll; i++ {
		got = max(got, r.classifyRule(c, c.rules[i], known))
	}

	known[c] = got
	return got
}

// findDefault returns the index at which a base chain's specific rules end, and whether it drops what gets that far,
// by its policy or a catch-all. The rules that log those packets as dropped belong to the default.
func (r *Ruleset) findDefault(c *chain) (index int, closes bool) {
	known := effects{}
	index = len(c.rules)
	for i, ru := range c.rules {
		switch r.classifyRule(c, ru, known) {
		case logs:
			index = min(index, i)
		case dropsAll:
			return min(index, i), true
		case decides:
			index = len(c.rules)
		}
	}

	return index, c.drop
}

// withoutAccepts returns a copy that lacks our rules.
func (r *Ruleset) withoutAccepts() *Ruleset {
	bare := &Ruleset{chains: map[chainKey]*chain{}, isFirewalldLocked: r.isFirewalldLocked}
	for key, c := range r.chains {
		clone := *c
		clone.rules = slices.DeleteFunc(slices.Clone(c.rules), func(ru *rule) bool { return ru.isOwn })
		bare.chains[key] = &clone
	}

	for _, c := range r.baseChains {
		bare.baseChains = append(bare.baseChains, bare.chains[c.chainKey])
	}
	return bare
}

// Managed returns the rules as a [Watcher] in managed mode will leave them.
func (r *Ruleset) Managed() *Ruleset {
	managed := r.withoutAccepts()
	managed.assumesZone = true
	for _, c := range managed.baseChains {
		switch {
		case c.isOfIptables() && c.hook == "forward":
			// They stay in a chain that is open, as it is in the midst of ufw's reload.
			hasAccepts := len(c.rules) < len(r.chains[c.chainKey].rules)
			if index, closes := managed.findDefault(c); closes || hasAccepts {
				c.rules = slices.Insert(c.rules, index, newAccept("iifname"), newAccept("oifname"))
			}
		case c.chainKey == firewalldPrerouting && !r.isFirewalldLocked && len(c.rules) > 0:
			c.rules = slices.Insert(c.rules, 0, newAccept("iifname")) // it holds only IPv6_rpfilter
		}
	}

	return managed
}

// newAccept returns our rule for "iifname" or "oifname".
func newAccept(side string) *rule {
	left := map[string]any{"meta": map[string]any{"key": side}}
	match := map[string]any{"op": "==", "left": left, "right": interfacePattern}
	return &rule{isOwn: true, side: side, exprs: []map[string]any{{"match": match}, {"accept": nil}}}
}

// planChanges returns, for each table whose accepts differ from those in wanted, the nft script that moves them.
func (r *Ruleset) planChanges(wanted *Ruleset) map[tableKey]string {
	scripts := map[tableKey]string{}
	for key, c := range r.chains {
		rules := wanted.chains[key].rules
		isInPlace := slices.EqualFunc(c.rules, rules, func(a, b *rule) bool { return a.isOwn == b.isOwn })
		if !isInPlace && identifier.MatchString(key.table+key.name) {
			scripts[key.tableKey] += writeMove(c, rules)
		}
	}

	return scripts
}

func writeMove(c *chain, wanted []*rule) string {
	var script strings.Builder
	for i, ru := range wanted {
		if !ru.isOwn {
			continue
		}

		place := fmt.Sprint("add rule ", c.chainKey)
		if next := slices.IndexFunc(wanted[i:], func(ru *rule) bool { return !ru.isOwn }); next >= 0 {
			place = fmt.Sprintf("insert rule %s position %d", c.chainKey, wanted[i+next].handle)
		}

		fmt.Fprintf(&script, "%s %s %q counter accept comment %q\n", place, ru.side, interfacePattern, ruleComment)
	}

	for _, ru := range c.rules {
		if ru.isOwn {
			fmt.Fprintf(&script, "delete rule %s handle %d\n", c.chainKey, ru.handle)
		}
	}

	return script.String()
}
