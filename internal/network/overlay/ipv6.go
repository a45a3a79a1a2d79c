package overlay

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"

	"shoal.dev/shoal/internal/network"
)

// linkLocalGateway is an address of the default bridge. It lets tasks reply to IPv6 clients of the routing mesh even
// if the bridge has no IPv6 subnet. Docker's bridges use the same address.
var linkLocalGateway = netip.MustParsePrefix("fe80::1/64")

// hasIPv6 reports whether IPv6 is available and enabled on the host.
func (k *Kernel) hasIPv6() (has bool, err error) {
	err = k.host.Do(func() error {
		off, err := os.ReadFile("/proc/sys/net/ipv6/conf/all/disable_ipv6")
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}

		has = string(off) == "0\n"
		return err
	})
	return has, err
}

// setMeshSubnets stores the subnets of the routing mesh. It reports whether any sandbox needs a different IPv6 mesh
// address, which the next repair assigns.
func (set *sandboxSet) setMeshSubnets(subnets [2]netip.Prefix) (changed bool) {
	set.mu.Lock()
	defer set.mu.Unlock()

	set.meshSubnets = subnets
	for _, sb := range set.byID {
		changed = changed || sb.Ingress6 != set.meshAddr6(sb.Ingress, sb.Ingress6)
	}
	return changed
}

// meshAddr6 returns the IPv6 counterpart of the mesh address ingress, or current while the mesh subnets are unknown.
// The caller must hold set.mu.
func (set *sandboxSet) meshAddr6(ingress, current netip.Addr) netip.Addr {
	switch {
	case !ingress.IsValid():
		return netip.Addr{}
	case !set.meshSubnets[0].IsValid():
		return current
	case !set.meshSubnets[1].IsValid():
		return netip.Addr{}
	}

	return network.MapToSubnet(ingress, set.meshSubnets[0], set.meshSubnets[1])
}

// families returns the address families that the host supports.
func (k *Kernel) families() []network.Family {
	if k.ipv6 {
		return network.Families[:]
	}
	return network.Families[:1]
}
