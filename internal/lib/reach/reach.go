// Package reach reads the lists that say who may reach a port ([Sources]) and where a container may connect ([Egress]).
//
// Both are written as entries with commas, semicolons or blanks between them, in any case. An entry is a word, an
// address or a subnet. Host names are refused, because the kernel's rules cannot follow them.
package reach

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"
)

// MaxEntries is the length of the longest list.
const MaxEntries = 256

// The words that both kinds of list know. Each stands alone.
const (
	wordAny  = "any"
	wordNone = "none"
)

// splitList returns the entries of a list in lower case. There is at least one.
func splitList(list string) ([]string, error) {
	isSeparator := func(r rune) bool { return r == ',' || r == ';' || r == '\ufeff' || unicode.IsSpace(r) }
	entries := strings.FieldsFunc(strings.ToLower(list), isSeparator)

	switch {
	case len(entries) == 0: // an unset variable must not open anything
		return nil, errors.New(`the IP allowlist is empty: write "any" or "none" if you mean that`)
	case len(entries) > MaxEntries:
		return nil, fmt.Errorf("%d entries are more than the limit of %d: use subnets", len(entries), MaxEntries)
	}

	for _, word := range []string{wordAny, wordNone} {
		if len(entries) > 1 && slices.Contains(entries, word) {
			return nil, fmt.Errorf("%q cannot stand with other entries: remove it, or them", word)
		}
	}

	return entries, nil
}

// parseSubnet parses an address or a subnet. want says in its error what else the entry could have been.
func parseSubnet(entry, want string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(entry)
	if a, addrErr := netip.ParseAddr(entry); addrErr == nil && a.Zone() == "" {
		p, err = netip.PrefixFrom(a, a.BitLen()), nil
	}

	switch {
	case err != nil:
		return p, fmt.Errorf("%.60q is not %s", entry, want)
	case p.Addr().Is4In6():
		return p, fmt.Errorf("%q is IPv4 in the form of IPv6: write %s", entry, p.Addr().Unmap())
	case p.Addr().IsUnspecified() && p.IsSingleIP():
		return p, fmt.Errorf("%q is nobody's address: write %s/0 for all", entry, p.Addr())
	case p != p.Masked(): // a slip such as /3 for /32 would open an eighth of the internet
		return p, fmt.Errorf("%q is ambiguous: write %s for the address, or %s for the subnet",
			entry, p.Addr(), p.Masked())
	}

	return p, nil
}

// FormatSubnet returns a subnet in CIDR notation, or only the address if the subnet has just one.
func FormatSubnet(p netip.Prefix) string {
	if p.IsSingleIP() {
		return p.Addr().String()
	}
	return p.String()
}

func mustParseSubnets(texts ...string) (subnets []netip.Prefix) {
	for _, text := range texts {
		subnets = append(subnets, netip.MustParsePrefix(text))
	}
	return subnets
}

// privateSubnets returns the addresses of private networks and VPNs (RFC 1918, RFC 6598, RFC 4193).
func privateSubnets() []netip.Prefix {
	return mustParseSubnets("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7")
}

// NonPublicSubnets returns what [Egress.Public] leaves out besides the nodes: private, link-local, loopback, multicast
// and reserved addresses, and the public one at which Azure serves a machine's settings.
func NonPublicSubnets() []netip.Prefix {
	return append(privateSubnets(), mustParseSubnets(
		"0.0.0.0/8", "127.0.0.0/8", "168.63.129.16/32", "169.254.0.0/16", "192.0.0.0/24", "224.0.0.0/3",
		"::/64", "64:ff9b:1::/48", "fe80::/9", "ff00::/8",
	)...)
}

// IsEveryAddress reports whether a subnet is 0.0.0.0/0 or ::/0.
func IsEveryAddress(p netip.Prefix) bool { return p.Bits() == 0 }

// CoverSubnets reports whether each of the inner subnets lies within an outer one.
func CoverSubnets(outer, inner []netip.Prefix) bool {
	for _, p := range inner {
		contains := func(o netip.Prefix) bool { return o.Bits() <= p.Bits() && o.Contains(p.Addr()) }
		if !slices.ContainsFunc(outer, contains) {
			return false
		}
	}
	return true
}
