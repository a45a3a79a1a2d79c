package overlay

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
)

// maxHostAddrs is how many addresses of a family a host tells the swarm at most.
const maxHostAddrs = 32

// dockerBridgeName are the names of Docker's bridges. Many hosts have the same addresses on them, and none is another node's client by
// one.
var dockerBridgeName = regexp.MustCompile(`^(docker0|docker_gwbridge|br-[0-9a-f]{12})$`)

// Addrs are the host's own addresses of both families, sorted: those that others may see it under, and ::1 where there is IPv6. It
// is empty if they cannot be read.
func (k *Kernel) Addrs() []netip.Addr {
	all, err := k.nl.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil
	}

	included := map[int]bool{} // by the interface's number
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
			include = err == nil && !strings.HasPrefix(l.Attrs().Name, "shoal") && !dockerBridgeName.MatchString(l.Attrs().Name)
			included[hostAddr.LinkIndex] = include
		}

		if include {
			out = append(out, a)
		}
	}

	slices.SortFunc(out, netip.Addr.Compare) // those of IPv4 first
	out = slices.Compact(out)
	firstIPv6 := slices.IndexFunc(out, netip.Addr.Is6)
	if firstIPv6 < 0 {
		firstIPv6 = len(out)
	}

	return slices.Concat(out[:min(firstIPv6, maxHostAddrs)], out[firstIPv6:min(len(out), firstIPv6+maxHostAddrs)])
}
