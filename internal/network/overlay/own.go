package overlay

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
)

// mostOwn is how many addresses of a family a host tells the swarm at most.
const mostOwn = 32

// ofDocker are the names of Docker's bridges. Many hosts have the same addresses on them, and none is another node's client by
// one.
var ofDocker = regexp.MustCompile(`^(docker0|docker_gwbridge|br-[0-9a-f]{12})$`)

// Addrs are the host's own addresses of both families, sorted: those that others may see it under, and ::1 where there is IPv6. It
// is empty if they cannot be read.
func (k *Kernel) Addrs() []netip.Addr {
	all, err := k.nl.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil
	}

	counts := map[int]bool{} // by the interface's number
	var out []netip.Addr
	for _, h := range all {
		a := prefixOf(h.IPNet).Addr()
		if a == netip.IPv6Loopback() {
			out = append(out, a)
		}

		if a.IsLoopback() || a.IsLinkLocalUnicast() {
			continue
		}

		yes, known := counts[h.LinkIndex]
		if !known {
			l, err := k.nl.LinkByIndex(h.LinkIndex)
			yes = err == nil && !strings.HasPrefix(l.Attrs().Name, "shoal") && !ofDocker.MatchString(l.Attrs().Name)
			counts[h.LinkIndex] = yes
		}

		if yes {
			out = append(out, a)
		}
	}

	slices.SortFunc(out, netip.Addr.Compare) // those of IPv4 first
	out = slices.Compact(out)
	six := slices.IndexFunc(out, netip.Addr.Is6)
	if six < 0 {
		six = len(out)
	}

	return slices.Concat(out[:min(six, mostOwn)], out[six:min(len(out), six+mostOwn)])
}
