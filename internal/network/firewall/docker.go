package firewall

import (
	"net/netip"
	"slices"
	"strings"
)

// ListDockerOnlyGuards returns the bridges of Docker, and the addresses within its subnets, by which the rules in
// DOCKER-USER pick what they drop or examine. Such rules miss a container that has moved to Shoal.
func (r *Ruleset) ListDockerOnlyGuards(subnets []netip.Prefix) (names []string) {
	isGuard := func(expr map[string]any) bool {
		return slices.ContainsFunc([]string{"drop", "reject", "jump", "goto"}, func(kind string) bool {
			_, ok := expr[kind]
			return ok
		})
	}

	for _, c := range r.chains {
		for _, ru := range c.rules {
			if c.name != dockerUser || !slices.ContainsFunc(ru.exprs, isGuard) {
				continue
			}

			for _, expr := range ru.exprs {
				if name := readMatchedValue(expr); isOfDocker(name, subnets) {
					names = append(names, name)
				}
			}
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// readMatchedValue returns the value that an expression tests for equality, or "".
func readMatchedValue(expr map[string]any) string {
	match, _ := expr["match"].(map[string]any)
	if stringField(match, "op") != "==" {
		return ""
	}
	if right, ok := match["right"].(map[string]any); ok {
		return stringField(right["prefix"], "addr") + "/" + stringField(right["prefix"], "len")
	}

	return stringField(match, "right")
}

func isOfDocker(name string, subnets []netip.Prefix) bool {
	prefix, _ := netip.ParsePrefix(name) // most names are none
	if addr, err := netip.ParseAddr(name); err == nil {
		prefix = netip.PrefixFrom(addr, addr.BitLen())
	}

	holds := func(s netip.Prefix) bool { return s.Contains(prefix.Addr()) && s.Bits() <= prefix.Bits() }
	return strings.HasPrefix(name, "docker") || strings.HasPrefix(name, "br-") || slices.ContainsFunc(subnets, holds)
}
