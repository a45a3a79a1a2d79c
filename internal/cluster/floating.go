package cluster

import (
	"net/netip"
	"strings"
)

// labelFloatingAddress is a swarm label with the comma-separated addresses that the leader holds.
const labelFloatingAddress = "shoal.floating-address"

const maxFloatingAddresses = 8

// ParseFloatingAddresses returns the floating addresses in a swarm's labels. Errors are InvalidArgument.
func ParseFloatingAddresses(labels map[string]string) (addrs []netip.Addr, err error) {
	for _, text := range splitNames(labels[labelFloatingAddress]) {
		addr, err := netip.ParseAddr(text)
		if strings.Contains(text, "/") {
			return nil, invalidArgument("invalid floating address %q: omit the prefix length", text)
		}
		if err != nil || !addr.IsGlobalUnicast() || addr.Zone() != "" {
			return nil, invalidArgument("invalid floating address %q: "+
				"give an unused address in the managers' subnet, such as 192.0.2.10", text)
		}

		addrs = append(addrs, addr.Unmap())
	}

	if len(addrs) > maxFloatingAddresses {
		return nil, invalidArgument("%d floating addresses are too many: give at most %d",
			len(addrs), maxFloatingAddresses)
	}

	return addrs, nil
}

// FloatingAddresses returns the addresses that the leader holds. s may be nil.
func (s *Swarm) FloatingAddresses() []netip.Addr {
	if s == nil || s.IsSealed() {
		return nil
	}

	addrs, _ := ParseFloatingAddresses(s.Spec.Labels)
	return addrs
}
