package network

import (
	"net/netip"
	"slices"
	"strings"
)

// stackMark joins a name and a stack in a [Name]. No user's name can contain it, because those are in lower case.
//
// On a network that a stack shares with others, NAME@STACK:shop holds what NAME means within the stack shop, and
// @STACK:shop the addresses of that stack's tasks.
const stackMark = "@STACK:"

// Scope splits n into a name and the stack for whose tasks it holds, which is "" if it holds for all. If the name is
// empty, n lists the addresses of that stack's tasks.
func (n Name) Scope() (name, stack string) {
	name, stack, _ = strings.Cut(n.Name, stackMark)
	return name, stack
}

// stackNames collects the addresses of a network's names, by stack and then by name.
type stackNames map[string]map[string][]netip.Addr

func (s stackNames) add(stack, name string, addrs ...netip.Addr) {
	if s[stack] == nil {
		s[stack] = map[string][]netip.Addr{}
	}
	if stack != "" {
		name = strings.ToLower(name)
		s[stack][name] = append(s[stack][name], addrs...)
	}
}

// list returns the names in any order. A network that only one stack uses needs none.
func (s stackNames) list() (all []Name) {
	if len(s) < 2 {
		return nil
	}

	for stack, names := range s {
		for name, addrs := range names {
			slices.SortFunc(addrs, netip.Addr.Compare)
			all = append(all, Name{Name: name + stackMark + stack, Addrs: slices.Compact(addrs), Alias: true})
		}
	}
	return all
}
