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

// linkLocalGateway is an address of the network bridge by which tasks that are reached over IPv6 answer, whether the bridge has a subnet
// of IPv6 or not. Docker's bridges have the same.
var linkLocalGateway = netip.MustParsePrefix("fe80::1/64")

// hasIPv6 says whether the host has IPv6, and nobody has turned it off there.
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

// setMeshSubnets says where the addresses of tasks on the mesh are from, and whether a container has to get another one, which the next
// repair does.
func (set *sandboxSet) setMeshSubnets(subnets [2]netip.Prefix) (changed bool) {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.meshSubnets = subnets
	for _, sb := range set.byID {
		changed = changed || sb.Ingress6 != set.meshAddr6(sb.Ingress, sb.Ingress6)
	}
	return changed
}

// meshAddr6 is the address of IPv6 that goes with one on the mesh. It is the one that is had as long as nothing is known of the mesh. b.mu is
// held.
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

// meshAddrs are the container's addresses on the routing mesh, that of IPv4 first.
func (sb *sandbox) meshAddrs() (out []netip.Addr) {
	for _, a := range []netip.Addr{sb.Ingress, sb.Ingress6} {
		if a.IsValid() && sb.bridgeEndpoint() != nil {
			out = append(out, a)
		}
	}
	return out
}

// defaultRoute is the endpoint that the family's default route leads through, and the next hop. The endpoint is nil if there is no such
// route. Whoever is reached over IPv6 has a way to answer, wherever else it leads.
func (sb *sandbox) defaultRoute(f network.Family) (*endpoint, netip.Addr) {
	if ep := sb.gatewayEndpoint(f); ep != nil {
		return ep, ep.net.GatewayOf(ep.addr(f))
	}
	if f == network.IPv6 && sb.Ingress6.IsValid() {
		return sb.bridgeEndpoint(), linkLocalGateway.Addr()
	}
	return nil, netip.Addr{}
}

// addrOf is an address as netlink has it; zero if there is none.
func addrOf(ip net.IP) netip.Addr { a, _ := netip.AddrFromSlice(ip); return a.Unmap() }

// permanentNeighbors are the permanent neighbours of an interface with their link addresses.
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
