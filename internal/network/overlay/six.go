package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"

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

	return network.Twin(ingress, set.meshSubnets[0], set.meshSubnets[1])
}

// meshAddrs returns the sandbox's addresses on the routing mesh, IPv4 first.
func (sb *sandbox) meshAddrs() (out []netip.Addr) {
	for _, a := range []netip.Addr{sb.Ingress, sb.Ingress6} {
		if a.IsValid() && sb.bridgeEndpoint() != nil {
			out = append(out, a)
		}
	}
	return out
}

// defaultRoute returns the endpoint and next hop of the default route in family f. The endpoint is nil if there is no
// such route. A task with an IPv6 mesh address always has one, so that it can reply.
func (sb *sandbox) defaultRoute(f network.Family) (*endpoint, netip.Addr) {
	if ep := sb.gatewayEndpoint(f); ep != nil {
		return ep, ep.net.GatewayOf(ep.addr(f))
	}
	if f == network.IPv6 && sb.Ingress6.IsValid() {
		return sb.bridgeEndpoint(), linkLocalGateway.Addr()
	}
	return nil, netip.Addr{}
}

// addrOf converts ip to a netip.Addr. A nil ip gives the zero address.
func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// permanentNeighbors returns the MAC addresses of an interface's static neighbors.
func permanentNeighbors(nl *netlink.Handle, link int, families []network.Family) (map[netip.Addr]string, error) {
	out := map[netip.Addr]string{}
	for _, f := range families {
		known, err := nl.NeighList(link, int(f))
		if err != nil {
			return nil, fmt.Errorf("list neighbours: %w", err)
		}

		for _, n := range known {
			if a := addrOf(n.IP); a.IsValid() && n.State&netlink.NUD_PERMANENT != 0 {
				out[a] = n.HardwareAddr.String()
			}
		}
	}

	return out, nil
}
