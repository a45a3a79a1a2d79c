package httproute

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/net/idna"
)

// ParseHost returns a host name or IP address as clients send it: in lower-case ASCII, without a final dot.
func ParseHost(text string) (string, error) {
	if addr, err := netip.ParseAddr(text); err == nil && addr.Zone() == "" {
		return addr.String(), nil
	}

	profile := idna.New(idna.MapForLookup(), idna.StrictDomainName(false), idna.CheckHyphens(false),
		idna.VerifyDNSLength(true))
	host, err := profile.ToASCII(strings.TrimSuffix(text, "."))
	if err != nil || !IsHost(host) {
		return "", fmt.Errorf("%q is not a host name such as www.example.org", text)
	}

	return host, nil
}

// ParseHostPattern is like [ParseHost], but also accepts a wildcard such as *.example.org.
func ParseHostPattern(text string) (string, error) {
	if !strings.Contains(text, "*") {
		return ParseHost(text)
	}

	parent, err := ParseHost(strings.TrimPrefix(text, "*."))
	if addr, _ := netip.ParseAddr(parent); err != nil || addr.IsValid() || !strings.Contains(parent, ".") {
		return "", fmt.Errorf("%q is not a wildcard such as *.example.org", text)
	}

	return "*." + parent, nil
}

// IsWildcard reports whether a result of [ParseHostPattern] is a wildcard.
func IsWildcard(pattern string) bool { return strings.HasPrefix(pattern, "*.") }

// WildcardFor returns the wildcard that covers host. As in certificates, the star stands for exactly one label.
func WildcardFor(host string) string {
	_, parent, _ := strings.Cut(host, ".")
	return "*." + parent
}

// IsHost reports whether text has the form that [ParseHost] returns.
func IsHost(text string) bool {
	if strings.Contains(text, ":") {
		addr, err := netip.ParseAddr(text)
		return err == nil && addr.Zone() == ""
	}
	return !strings.HasSuffix(text, ".") && strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789-_.") == ""
}

// ParseSubnet parses a subnet or a single address.
func ParseSubnet(text string) (netip.Prefix, error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return addr.Unmap().Prefix(addr.Unmap().BitLen())
	}

	subnet, err := netip.ParsePrefix(text)
	if err != nil {
		return subnet, fmt.Errorf("%q is not an address or subnet such as 192.0.2.7 or 10.0.0.0/8", text)
	}

	return subnet.Masked(), nil
}

// InSubnets reports whether one of the subnets contains addr.
func InSubnets(subnets []netip.Prefix, addr netip.Addr) bool {
	addr = addr.Unmap().WithZone("")
	return slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(addr) })
}
