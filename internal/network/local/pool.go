package local

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"net/netip"

	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// pool is the addresses of one subnet, of either family.
type pool struct {
	network.IPAMConfig
	used   map[netip.Addr]bool
	cursor netip.Addr // the address that was given last: one that was just freed rests as long as possible
}

func newPool(c network.IPAMConfig) *pool {
	p := &pool{IPAMConfig: c, used: map[netip.Addr]bool{}}
	first, _ := p.span()
	p.cursor = first.Prev()
	if c.Gateway.IsValid() {
		p.used[c.Gateway] = true
	}

	for _, a := range c.AuxAddress {
		p.used[a] = true
	}

	return p
}

// bounds are the first and the last address of a subnet that a host may have.
func bounds(p netip.Prefix) (first, last netip.Addr) {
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
	if first.BitLen()-p.Bits() > 1 { // its own address, which of IPv6 is any router's, and that of broadcasts
		first = first.Next()
		if last.Is4() {
			last = last.Prev()
		}
	}

	return first, last
}

// span is the first and the last address that are given to containers that ask for any.
func (p *pool) span() (first, last netip.Addr) {
	first, last = bounds(p.Subnet)
	r := p.IPRange
	if !r.IsValid() {
		return first, last
	}

	low, high := bounds(r)
	if r.Addr().BitLen()-r.Bits() > 1 && r.Bits() > p.Subnet.Bits() { // inside the subnet, a range has no addresses of its own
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

// take gives an address that somebody asks for.
func (p *pool) take(a netip.Addr) error {
	if first, last := bounds(p.Subnet); a.Less(first) || last.Less(a) {
		return errElsewhere(a)
	}
	if p.used[a] {
		return forbidden("Address already in use")
	}
	p.used[a] = true
	return nil
}

func errElsewhere(a netip.Addr) error {
	return invalid("no configured subnet contains IP address %s", a)
}

// next gives the first free address after the one that was given last.
func (p *pool) next() (netip.Addr, bool) {
	first, last := p.span()
	a := p.cursor
	for range len(p.used) + 2 { // so many are taken at most, and one step goes from the last to the first
		if a = a.Next(); a.Less(first) || last.Less(a) {
			a = first
		}

		if !p.used[a] && !last.Less(a) {
			p.used[a], p.cursor = true, a
			return a, true
		}
	}

	return netip.Addr{}, false
}

// status counts addresses, as `inspect` shows them since API 1.52.
func (p *pool) status() network.SubnetStatus {
	first, last := bounds(p.Subnet)
	in := uint64(len(p.used)) + count(p.Subnet.Masked().Addr(), first) - 1
	if last.Is4() && first != p.Subnet.Masked().Addr() {
		in++
	}

	for a := range p.used { // an address outside of the subnet's hosts is not counted twice
		if a.Less(first) || last.Less(a) {
			in--
		}
	}

	low, high := p.span()
	free := count(low, high)
	if free == math.MaxUint64 {
		return network.SubnetStatus{IPsInUse: in, DynamicIPsAvailable: free}
	}

	for a := range p.used {
		if !a.Less(low) && !high.Less(a) {
			free--
		}
	}

	return network.SubnetStatus{IPsInUse: in, DynamicIPsAvailable: free}
}

// count is how many addresses there are from first to last, at most what the type holds.
func count(first, last netip.Addr) uint64 {
	a, b := first.As16(), last.As16()
	low, borrow := bits.Sub64(binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(a[8:]), 0)
	high, _ := bits.Sub64(binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(a[:8]), borrow)
	if high != 0 || low == math.MaxUint64 {
		return math.MaxUint64
	}
	return low + 1
}

// of are the pools of a family.
func (e *entry) of(f shoalnet.Family) []*pool {
	var out []*pool
	for _, p := range e.pools {
		if shoalnet.FamilyOf(p.Subnet.Addr()) == f {
			out = append(out, p)
		}
	}
	return out
}

// give gives an address of the family: the one that is asked for, if any is.
func (e *entry) give(f shoalnet.Family, asked netip.Addr) (netip.Addr, error) {
	pools := e.of(f)
	if asked.IsValid() {
		for _, p := range pools {
			if p.Subnet.Contains(asked) {
				return asked, p.take(asked)
			}
		}

		return asked, errElsewhere(asked)
	}

	for _, p := range pools {
		if a, ok := p.next(); ok {
			return a, nil
		}
	}

	if len(pools) == 0 {
		return netip.Addr{}, nil
	}

	return netip.Addr{}, unavailable("no available %s addresses on the network %s (%s, %d containers)", f, e.Name, subnetsText(pools), len(e.endpoints))
}

func subnetsText(pools []*pool) string {
	text := pools[0].Subnet.String()
	for _, p := range pools[1:] {
		text += fmt.Sprintf(", %s", p.Subnet)
	}
	return text
}

// back takes an address back.
func (e *entry) back(a netip.Addr) {
	for _, p := range e.pools {
		if p.Subnet.Contains(a) {
			delete(p.used, a)
		}
	}
}
