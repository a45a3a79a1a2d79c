package balance

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// checkpoint is a base chain that sends packets to the chain of their list, by a map of the same name. Equal lists
// share a chain. All of it exists only while there is a list, so that other hosts' packets pay nothing.
type checkpoint[L fmt.Stringer] struct {
	// sets holds the map, and then what else the rules need.
	sets  []rule.Set
	hook  ruleset.Hook
	rules []rule.Rule
	// helpers are further chains. Each leads only to those before it.
	helpers []namedChain
	// listRules returns the rules of a list's chain.
	listRules func(L) []rule.Rule
}

type namedChain struct {
	name  string
	rules []rule.Rule
}

// putChain adds a chain, or replaces its rules.
func (w writer) putChain(c namedChain) {
	w.AddChain(c.name, nil)
	w.FlushChain(c.name)
	w.AddRules(c.name, c.rules)
}

// change writes the difference between two states, which hold the lists by their encoded keys. Without an old list it
// also replaces what an earlier daemon has left.
func (c checkpoint[L]) change(w writer, old, want map[string]L) {
	name := c.sets[0].Name
	if len(old) == 0 && len(want) > 0 {
		for _, set := range c.sets {
			w.AddSet(set)
		}
		for _, helper := range c.helpers {
			w.putChain(helper)
		}

		w.AddBaseChain(name, c.hook, nil)
		w.FlushChain(name)
		w.AddRules(name, c.rules)
	}

	oldKeys, oldChains := c.nameChains(old)
	keys, chains := c.nameChains(want)
	for _, chain := range slices.Sorted(maps.Keys(chains)) {
		if _, exists := oldChains[chain]; !exists {
			w.putChain(namedChain{chain, c.listRules(chains[chain])})
		}
	}

	writeChanges(w.Writer, c.sets[0], oldKeys, keys, func(key, chain string) rule.Element {
		return rule.Element{Key: []byte(key), Goto: chain}
	})

	for chain := range oldChains {
		if _, stays := chains[chain]; !stays {
			w.DeleteChain(chain)
		}
	}

	if len(old) > 0 && len(want) == 0 {
		w.DeleteChain(name)
		for _, helper := range slices.Backward(c.helpers) {
			w.DeleteChain(helper.name)
		}
		for _, set := range c.sets {
			w.DeleteSet(set)
		}
	}
}

// nameChains returns the name of each key's chain, and the list of each chain.
func (c checkpoint[L]) nameChains(lists map[string]L) (byKey map[string]string, chains map[string]L) {
	byKey, chains = map[string]string{}, map[string]L{}
	for key, list := range lists {
		chain := fmt.Sprintf("%s-%.16x", c.sets[0].Name, sha256.Sum256([]byte(list.String())))
		byKey[key], chains[chain] = chain, list
	}
	return byKey, chains
}

// ownSubnets returns those of the subnets that are of this family.
func (f *family) ownSubnets(subnets []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(subnets), func(p netip.Prefix) bool { return network.FamilyOf(p.Addr()) != f.IP })
}
