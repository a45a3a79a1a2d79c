package overlay

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/network"
)

// dockerBridgeName matches Docker's bridges. Their addresses repeat across hosts, and other nodes never see them.
var dockerBridgeName = regexp.MustCompile(`^(docker0|docker_gwbridge|br-[0-9a-f]{12})$`)

// Addrs returns the sorted addresses from which other nodes may see this host connect. It includes ::1 as a sign that
// the host has IPv6. It returns nil if the addresses cannot be read.
func (k *Kernel) Addrs() []netip.Addr {
	all, err := k.nl.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil
	}

	included := map[int]bool{} // by interface index
	var out []netip.Addr
	for _, hostAddr := range all {
		a := prefixOf(hostAddr.IPNet).Addr()
		if a == netip.IPv6Loopback() {
			out = append(out, a)
		}

		if a.IsLoopback() || a.IsLinkLocalUnicast() {
			continue
		}

		include, known := included[hostAddr.LinkIndex]
		if !known {
			l, err := k.nl.LinkByIndex(hostAddr.LinkIndex)
			include = err == nil &&
				!strings.HasPrefix(l.Attrs().Name, "shoal") &&
				!dockerBridgeName.MatchString(l.Attrs().Name)
			included[hostAddr.LinkIndex] = include
		}

		if include {
			out = append(out, a)
		}
	}

	slices.SortFunc(out, netip.Addr.Compare) // IPv4 sorts first
	out = slices.Compact(out)
	firstIPv6 := slices.IndexFunc(out, netip.Addr.Is6)
	if firstIPv6 < 0 {
		firstIPv6 = len(out)
	}

	ipv4, ipv6 := out[:firstIPv6], out[firstIPv6:]
	return slices.Concat(ipv4[:min(len(ipv4), network.MaxHostAddrs)], ipv6[:min(len(ipv6), network.MaxHostAddrs)])
}
