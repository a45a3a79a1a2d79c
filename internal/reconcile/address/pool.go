package address

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math"
	"net/netip"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// maxProbes is how many addresses are looked up one by one before all claims of the pool are read at once.
const maxProbes = 64

// maxIPv6PoolSize bounds how many addresses of an IPv6 subnet are given out to those that ask for none; others may be asked for.
const maxIPv6PoolSize = 1 << 20

// pool is the addresses of one subnet of a network, of either family, during one plan.
type pool struct {
	snap      *store.Snapshot
	network   string
	prefix    netip.Prefix
	first     netip.Addr // of the addresses that may be given out
	size      uint32
	gateway   netip.Addr
	allocated map[netip.Addr]bool // by this plan
	taken     []uint64            // bit per offset; nil until all claims were read
	full      bool
}

// newPools are the pools of the network's subnets; none if it has no subnet yet.
func newPools(snap *store.Snapshot, n *cluster.Network) []*pool {
	var out []*pool
	for _, c := range n.Subnets() {
		addrBits := c.Subnet.Addr().BitLen()
		if addrBits-c.Subnet.Bits() > 24 && addrBits == 32 || addrBits-c.Subnet.Bits() < 2 {
			continue
		}

		ipRange := c.Subnet
		narrower := c.Range.IsValid() && ipRange.Contains(c.Range.Addr()) && c.Range.Bits() > ipRange.Bits()
		if narrower && addrBits-c.Range.Bits() >= 2 {
			ipRange = c.Range.Masked()
		}

		p := &pool{
			snap:      snap,
			network:   n.ID,
			prefix:    c.Subnet,
			gateway:   c.Gateway,
			allocated: map[netip.Addr]bool{},
		}
		// The first address of a subnet names it and the last is its broadcast address.
		p.first = ipRange.Addr().Next()
		p.size = maxIPv6PoolSize
		if bits := addrBits - ipRange.Bits(); addrBits == 32 || bits < 20 {
			p.size = 1<<bits - 2
		}

		out = append(out, p)
	}

	return out
}

// newIPv4Pool is the pool of the network's first IPv4 subnet, or nil if it has none yet.
func newIPv4Pool(snap *store.Snapshot, n *cluster.Network) *pool {
	for _, p := range newPools(snap, n) {
		if p.prefix.Addr().Is4() {
			return p
		}
	}
	return nil
}

// low32 is an address' last 32 bits, in which those of a pool differ.
func low32(a netip.Addr) uint32 {
	b := a.As16()
	return binary.BigEndian.Uint32(b[12:])
}

// offset is how far an address is from the first; it is size or more for one that is not given out by itself.
func (p *pool) offset(a netip.Addr) uint32 {
	x, y := a.As16(), p.first.As16()
	if [12]byte(x[:12]) != [12]byte(y[:12]) {
		return math.MaxUint32
	}
	return low32(a) - low32(p.first) // wraps around below first
}

func (p *pool) addr(offset uint32) netip.Addr {
	b := p.first.As16()
	binary.BigEndian.PutUint32(b[12:], low32(p.first)+offset)
	return netip.AddrFrom16(b).Unmap()
}

// isFree says whether the address at offset is nobody's.
func (p *pool) isFree(offset uint32) bool {
	if p.taken != nil {
		return p.taken[offset/64]&(1<<(offset%64)) == 0
	}

	a := p.addr(offset)
	if p.allocated[a] || a == p.gateway {
		return false
	}

	_, ok := store.Get[*cluster.Claim](p.snap, cluster.ClaimAddr(p.network, a))
	return !ok
}

// loadClaims reads all claims, so that a look-up costs nothing from then on.
func (p *pool) loadClaims() {
	p.taken = make([]uint64, p.size/64+1)
	p.markTaken(p.gateway)
	for a := range p.allocated {
		p.markTaken(a)
	}

	prefix := cluster.ClaimAddr(p.network, netip.Addr{})
	prefix = prefix[:len(prefix)-len(netip.Addr{}.String())]
	for c := range store.Prefix[*cluster.Claim](p.snap, prefix) {
		if a, err := netip.ParseAddr(c.ID[len(prefix):]); err == nil {
			p.markTaken(a)
		}
	}
}

// markTaken notes in taken that an address is somebody's.
func (p *pool) markTaken(a netip.Addr) {
	if o := p.offset(a); p.taken != nil && o < p.size {
		p.taken[o/64] |= 1 << (o % 64)
	}
}

// allocateFrom gives out the first free address at or after offset, going round; ok is false if there is none.
func (p *pool) allocateFrom(offset uint32) (a netip.Addr, ok bool) {
	if p.full || p.size == 0 {
		return netip.Addr{}, false
	}

	offset %= p.size
	for i := uint32(0); i < p.size; i++ {
		if i == maxProbes && p.taken == nil {
			p.loadClaims()
		}

		o := (offset + i) % p.size
		if p.taken != nil && o%64 == 0 && o+64 <= p.size && p.taken[o/64] == ^uint64(0) {
			i += 63 // none of these 64
			continue
		}

		if p.isFree(o) {
			a := p.addr(o)
			p.markAllocated(a)
			return a, true
		}
	}

	p.full = true
	return netip.Addr{}, false
}

func (p *pool) markAllocated(a netip.Addr) {
	p.allocated[a] = true
	p.markTaken(a)
}

// allocateExact gives out an address that somebody asks for, or says in Docker's words why it cannot. soon says that its last owner
// has let go of it and some node has not yet.
func (p *pool) allocateExact(a netip.Addr) (problem string, freeSoon bool) {
	if !p.prefix.Contains(a) || a == p.prefix.Masked().Addr() || !p.prefix.Contains(a.Next()) {
		return fmt.Sprintf("no configured subnet contains IP address %s", a), false
	}

	c, claimed := store.Get[*cluster.Claim](p.snap, cluster.ClaimAddr(p.network, a))
	if claimed || a == p.gateway || p.allocated[a] {
		return "Address already in use", claimed && (c.ReleasedAt != 0 || !inUse(p.snap, c))
	}

	p.markAllocated(a)
	return "", false
}

// allocateFor gives out an address for a task. Where it starts to look depends on the task, so that an address that was just
// freed is not the next to be taken and a look-up rarely meets a neighbour.
func (p *pool) allocateFor(ownerID string) (a netip.Addr, ok bool) {
	h := fnv.New32a()
	h.Write([]byte(ownerID)) // a hash.Hash never fails
	return p.allocateFrom(h.Sum32())
}
