package control

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// hostNetworks holds the results of [Manager.HostPrefixes] and [Manager.GatewayRoutes].
type hostNetworks struct{ attached, routed []netip.Prefix }

func (m *Manager) readHostNetworks() (host hostNetworks, err error) {
	if m.HostPrefixes != nil {
		host.attached, err = m.HostPrefixes()
	}
	if m.GatewayRoutes != nil && err == nil {
		host.routed, err = m.GatewayRoutes()
	}
	return host, err
}

// allocateNetwork assigns the network's VNI and subnets. It rewrites [cluster.ClaimPools], which makes concurrent
// allocations retry.
func allocateNetwork(tx *store.Tx, n *cluster.Network, host hostNetworks) error {
	pools, exists := store.Get[*cluster.Claim](tx.Snapshot, cluster.ClaimPools)
	if !exists {
		pools = &cluster.Claim{ID: cluster.ClaimPools}
	}

	pools = pools.Clone().(*cluster.Claim)

	options := cluster.EffectiveOptions(n.Spec.DriverConfiguration.Options)
	if requested := options[cluster.OptionVNI]; requested == "" {
		last, _ := strconv.ParseUint(pools.Owner, 10, 32)
		vni, err := nextFreeVNI(tx.Snapshot, uint32(last))
		if err != nil {
			return err
		}

		pools.Owner = strconv.FormatUint(uint64(vni), 10)
		options[cluster.OptionVNI] = strconv.FormatUint(uint64(vni), 10)
	} else if n.Spec.Ingress { // it has been moved out of another program's way, and later networks follow
		pools.Owner = requested
	}

	n.DriverState = swarm.Driver{Name: "overlay", Options: options}
	if tx.Swarm().Encrypts() {
		n.Encrypt()
	}

	if c, taken := store.Get[*cluster.Claim](tx.Snapshot, cluster.ClaimVNI(n.VNI())); taken {
		return invalidArgument(
			"VXLAN identifier %d is in use by network %s: choose another one or leave the option %s out",
			n.VNI(), c.OwnerName, cluster.OptionVNI)
	}
	if err := allocateSubnets(tx.Snapshot, n, pools, host); err != nil {
		return err
	}

	tx.Write(store.PutSpec(pools))
	return nil
}

// allocateSubnets assigns the requested subnets, and a free one for each enabled address family without a request. It
// records the last automatic IPv4 subnet in pools.
func allocateSubnets(
	snap *store.Snapshot,
	n *cluster.Network,
	pools *cluster.Claim,
	host hostNetworks,
) error {
	hasIPv4, hasIPv6 := false, false
	var configs []swarm.IPAMConfig
	for _, c := range n.Spec.IPAMOptions.Configs {
		if o, ok := findOverlappingNetwork(snap, c.Subnet); ok {
			return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
				"invalid pool request: Pool overlaps with other one on this address space: %s is part of network %s",
				c.Subnet, o.Spec.Name))
		}

		if n.Spec.Ingress {
			if err := checkClearOfNodes(snap, c.Subnet); err != nil {
				return err
			}
		}

		hasIPv4 = hasIPv4 || c.Subnet.Addr().Is4()
		hasIPv6 = hasIPv6 || c.Subnet.Addr().Is6()
		configs = append(configs, c)
	}

	if !hasIPv4 {
		last, _ := netip.ParsePrefix(pools.OwnerName)
		subnet, err := nextFreeSubnet(snap, last, slices.Concat(host.attached, host.routed))
		if err != nil {
			subnet, err = nextFreeSubnet(snap, last, host.attached)
		}
		if err != nil {
			return err
		}

		pools.OwnerName = subnet.String()
		configs = slices.Insert(configs, 0, swarm.IPAMConfig{Subnet: subnet})
	}

	if n.Spec.IPv6Enabled && !hasIPv6 {
		subnet, err := nextFreeSubnet6(snap, n.VNI())
		if err != nil {
			return err
		}

		configs = append(configs, swarm.IPAMConfig{Subnet: subnet})
	}

	for i := range configs {
		if c := &configs[i]; !c.Gateway.IsValid() {
			c.Gateway = c.Subnet.Addr().Next()
		}
	}

	n.IPAMOptions = &swarm.IPAMOptions{Driver: n.Spec.IPAMOptions.Driver, Configs: configs}

	mesh, _, _ := n.Subnet()
	for _, c := range configs {
		if n.Spec.Ingress && c.Subnet.Addr().Is6() && 128-c.Subnet.Bits() < 32-mesh.Bits() {
			return invalidArgument("invalid subnet %s: the routing mesh needs one IPv6 address for each address in %s",
				c.Subnet, mesh)
		}
	}

	return nil
}

// checkClearOfNodes rejects a subnet for the routing mesh that holds a node's address. The mesh's addresses are routed
// on the hosts themselves, so they would cut nodes off, and with them the quorum.
func checkClearOfNodes(snap *store.Snapshot, subnet netip.Prefix) error {
	for n := range store.List[*cluster.Node](snap) {
		seen, _ := netip.ParseAddr(n.Status.Addr) // no subnet holds the zero address
		addrs := []netip.Addr{seen, n.DataPathAddr}
		if n.ManagerStatus != nil {
			advertised, _ := netip.ParseAddrPort(n.ManagerStatus.Addr)
			addrs = append(addrs, advertised.Addr())
		}

		for _, addr := range addrs {
			if subnet.Contains(addr) {
				return invalidArgument("invalid subnet %s: it holds %s, the address of node %s; "+
					"give the routing mesh a subnet that no host uses", subnet, addr, n.Description.Hostname)
			}
		}
	}

	return nil
}

// uniqueLocalSubnet returns a /64 of the swarm's unique local IPv6 prefix (RFC 4193), which derives from its ID.
func uniqueLocalSubnet(swarmID string, number uint16) netip.Prefix {
	sum := sha256.Sum256([]byte(swarmID))
	a := [16]byte{0: 0xfd}
	copy(a[1:6], sum[:5])
	binary.BigEndian.PutUint16(a[6:8], number)
	return netip.PrefixFrom(netip.AddrFrom16(a), 64)
}

// nextFreeSubnet6 returns an unused IPv6 subnet. The search starts at the network's VNI. Freed VNIs are not reused
// right away, so neither are freed subnets.
func nextFreeSubnet6(snap *store.Snapshot, vni uint32) (netip.Prefix, error) {
	id := ""
	if s := snap.Swarm(); s != nil {
		id = s.ID
	}

	for i := range 1 << 16 {
		p := uniqueLocalSubnet(id, uint16(int(vni)+i))
		if _, taken := findOverlappingNetwork(snap, p); !taken {
			return p, nil
		}
	}

	return netip.Prefix{}, errdefs.ErrResourceExhausted.WithMessage(
		"every subnet of the swarm's local IPv6 prefix is in use: remove networks, or give this one a subnet")
}

// findOverlappingNetwork returns a swarm network with a subnet that overlaps p.
func findOverlappingNetwork(snap *store.Snapshot, p netip.Prefix) (*cluster.Network, bool) {
	for n := range store.List[*cluster.Network](snap) {
		if slices.ContainsFunc(n.Subnets(), func(c swarm.IPAMConfig) bool { return c.Subnet.Overlaps(p) }) {
			return n, true
		}
	}
	return nil, false
}

// findSubnetPools returns the swarm's pools, and the prefix length of the subnets that it takes from them.
func findSubnetPools(snap *store.Snapshot) (pools []netip.Prefix, bits int) {
	if s := snap.Swarm(); s != nil && len(s.DefaultAddrPool) > 0 {
		return s.DefaultAddrPool, cmp.Or(int(s.SubnetSize), defaultSubnetSize)
	}
	return []netip.Prefix{defaultPool()}, defaultSubnetSize
}

// nextFreeSubnet returns the first subnet in the swarm's pools after last, wrapping around, that overlaps no network,
// node address or host prefix.
//
// Continuing after last delays the reuse of a freed subnet, in which containers may still be stopping. A pool's first
// subnet is tried last, because it is the most likely to collide with outside networks.
func nextFreeSubnet(snap *store.Snapshot, last netip.Prefix, hostPrefixes []netip.Prefix) (netip.Prefix, error) {
	pools, bits := findSubnetPools(snap)
	taken := slices.Clone(hostPrefixes)
	for n := range store.List[*cluster.Network](snap) {
		for _, c := range n.Subnets() {
			taken = append(taken, c.Subnet)
		}
	}

	for n := range store.List[*cluster.Node](snap) {
		if a, err := netip.ParseAddr(n.Status.Addr); err == nil && a.Is4() {
			taken = append(taken, netip.PrefixFrom(a, a.BitLen()))
		}
	}

	search := func(from, to netip.Prefix) (netip.Prefix, bool) { // searches the range (from, to]
		inRange := !from.IsValid()
		for _, pool := range pools {
			if !pool.Addr().Is4() || pool.Bits() > bits {
				continue
			}

			count := uint64(1) << (bits - pool.Bits())
			for i := range count {
				p := nthSubnet(pool, bits, (i+1)%count)
				if inRange && !slices.ContainsFunc(taken, p.Overlaps) {
					return p, true
				}

				inRange = inRange || p == from
				if to.IsValid() && p == to {
					return netip.Prefix{}, false
				}
			}
		}

		return netip.Prefix{}, false
	}

	if p, ok := search(last, netip.Prefix{}); ok {
		return p, nil
	}
	if p, ok := search(netip.Prefix{}, last); ok { // wrap around; last may also belong to other pools
		return p, nil
	}

	return netip.Prefix{}, errdefs.ErrResourceExhausted.WithMessage(
		"could not find an available, non-overlapping IPv4 address pool among the defaults to assign to the " +
			"network: remove networks, or give this one a subnet")
}

// nthSubnet returns the i-th subnet of the pool with the given prefix length.
func nthSubnet(pool netip.Prefix, bits int, i uint64) netip.Prefix {
	a := pool.Masked().Addr().As4()
	v := uint64(a[0])<<24 | uint64(a[1])<<16 | uint64(a[2])<<8 | uint64(a[3])
	v += i << (32 - bits)
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{byte(v >> 24), byte(v >> 16), byte(v >> 8), byte(v)}), bits)
}

// nextFreeVNI returns the first unclaimed VNI after last, wrapping around.
func nextFreeVNI(snap *store.Snapshot, last uint32) (uint32, error) {
	const first, count = uint32(firstVNI + 1), cluster.MaxVNI - firstVNI
	for i := range uint32(count) {
		vni := first + (max(last, first-1)-first+1+i)%count
		if _, taken := store.Get[*cluster.Claim](snap, cluster.ClaimVNI(vni)); !taken {
			return vni, nil
		}
	}
	return 0, errors.New("every VXLAN identifier is in use")
}
