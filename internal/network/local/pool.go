package local

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"net/netip"

	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// maxRememberedMACs limits the size of pool.lastMAC.
const maxRememberedMACs = 4096

// macFunc returns the MAC address that an endpoint would have with the given IP address.
type macFunc = func(netip.Addr) network.HardwareAddr

// pool allocates the addresses of one subnet.
type pool struct {
	network.IPAMConfig
	used map[netip.Addr]bool
	// lastMAC holds the MAC address that each released address had. Neighbors may still have it cached.
	lastMAC map[netip.Addr]string
}

func newPool(c network.IPAMConfig) *pool {
	p := &pool{IPAMConfig: c, used: map[netip.Addr]bool{}, lastMAC: map[netip.Addr]string{}}
	if c.Gateway.IsValid() {
		p.used[c.Gateway] = true
	}

	for _, a := range c.AuxAddress {
		p.used[a] = true
	}

	return p
}

// hostRange returns the first and last usable address of a subnet.
func hostRange(p netip.Prefix) (first, last netip.Addr) {
	if !p.IsValid() {
		return netip.Addr{}, netip.Addr{}
	}

	p = p.Masked()
	first = p.Addr()
	b := first.AsSlice()
	for i := p.Bits(); i < len(b)*8; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}

	last, _ = netip.AddrFromSlice(b)
	if first.BitLen()-p.Bits() > 1 { // skip the network (or subnet-router anycast) and broadcast addresses
		first = first.Next()
		if last.Is4() {
			last = last.Prev()
		}
	}

	return first, last
}

// dynamicRange returns the first and last address for automatic allocation.
func (p *pool) dynamicRange() (first, last netip.Addr) {
	first, last = hostRange(p.Subnet)
	r := p.IPRange
	if !r.IsValid() {
		return first, last
	}

	low, high := hostRange(r)
	// A range inside the subnet has no network or broadcast address of its own.
	if r.Addr().BitLen()-r.Bits() > 1 && r.Bits() > p.Subnet.Bits() {
		low = low.Prev()
		if high.Is4() {
			high = high.Next()
		}
	}

	if first.Less(low) {
		first = low
	}

	if high.Less(last) {
		last = high
	}

	return first, last
}

// reserve allocates a specific address.
func (p *pool) reserve(a netip.Addr) error {
	if first, last := hostRange(p.Subnet); a.Less(first) || last.Less(a) {
		return errOutsideSubnets(a)
	}
	if p.used[a] {
		return forbidden("Address already in use")
	}
	p.used[a] = true
	return nil
}

func errOutsideSubnets(a netip.Addr) error {
	return invalid("no configured subnet contains IP address %s", a)
}

// lowestFree returns the lowest free address, so that a container that restarts alone keeps its own, as in Docker. An
// address that last had another MAC address is the last resort, because it is unreachable until neighbors' caches
// expire. The result is zero if the pool is full.
func (p *pool) lowestFree(mac macFunc) netip.Addr {
	var fallback netip.Addr
	for a, last := p.dynamicRange(); a.IsValid() && !last.Less(a); a = a.Next() {
		if p.used[a] {
			continue
		}
		if previous, ok := p.lastMAC[a]; !ok || previous == string(mac(a)) {
			return a
		}

		fallback = cmp.Or(fallback, a)
	}

	return fallback
}

// status returns the address counts that inspect shows since API 1.52.
func (p *pool) status() network.SubnetStatus {
	first, last := hostRange(p.Subnet)
	inUse := uint64(len(p.used)) + countAddrs(p.Subnet.Masked().Addr(), first) - 1
	if last.Is4() && first != p.Subnet.Masked().Addr() {
		inUse++
	}

	for a := range p.used { // addresses outside the host range are already counted
		if a.Less(first) || last.Less(a) {
			inUse--
		}
	}

	low, high := p.dynamicRange()
	free := countAddrs(low, high)
	if free == math.MaxUint64 {
		return network.SubnetStatus{IPsInUse: inUse, DynamicIPsAvailable: free}
	}

	for a := range p.used {
		if !a.Less(low) && !high.Less(a) {
			free--
		}
	}

	return network.SubnetStatus{IPsInUse: inUse, DynamicIPsAvailable: free}
}

// countAddrs returns the number of addresses from first to last inclusive, capped at math.MaxUint64.
func countAddrs(first, last netip.Addr) uint64 {
	a, b := first.As16(), last.As16()
	low, borrow := bits.Sub64(binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(a[8:]), 0)
	high, _ := bits.Sub64(binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(a[:8]), borrow)
	if high != 0 || low == math.MaxUint64 {
		return math.MaxUint64
	}
	return low + 1
}

// poolsOf returns the network's pools in family f.
func (e *entry) poolsOf(f shoalnet.Family) []*pool {
	var out []*pool
	for _, p := range e.pools {
		if shoalnet.FamilyOf(p.Subnet.Addr()) == f {
			out = append(out, p)
		}
	}
	return out
}

// allocate reserves the requested address or, if it is zero, any address in family f. The result is zero if the
// network lacks that family.
func (e *entry) allocate(f shoalnet.Family, requested netip.Addr, mac macFunc) (netip.Addr, error) {
	pools := e.poolsOf(f)
	if requested.IsValid() {
		for _, p := range pools {
			if p.Subnet.Contains(requested) {
				return requested, p.reserve(requested)
			}
		}

		return requested, errOutsideSubnets(requested)
	}

	for _, p := range pools {
		if a := p.lowestFree(mac); a.IsValid() {
			p.used[a] = true
			return a, nil
		}
	}

	if len(pools) == 0 {
		return netip.Addr{}, nil
	}

	return netip.Addr{}, unavailable("no available %s addresses on the network %s (%s, %d containers)",
		f, e.Name, subnetsText(pools), len(e.endpoints))
}

func subnetsText(pools []*pool) string {
	text := pools[0].Subnet.String()
	for _, p := range pools[1:] {
		text += fmt.Sprintf(", %s", p.Subnet)
	}
	return text
}

// release frees an address. mac is its MAC address, or nil if it had none of its own.
func (e *entry) release(a netip.Addr, mac network.HardwareAddr) {
	for _, p := range e.pools {
		if !p.Subnet.Contains(a) {
			continue
		}

		delete(p.used, a)
		if len(p.lastMAC) >= maxRememberedMACs {
			clear(p.lastMAC)
		}

		if len(mac) > 0 {
			p.lastMAC[a] = string(mac)
		}
	}
}
