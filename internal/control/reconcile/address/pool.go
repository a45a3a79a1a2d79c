package address

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxProbes is how many addresses are looked up individually before all of the pool's claims are loaded.
const maxProbes = 64

// maxIPv6PoolSize limits the part of an IPv6 subnet used for automatic allocation. The rest can be requested
// explicitly.
const maxIPv6PoolSize = 1 << 20

// pool allocates from one IPv4 or IPv6 subnet during one plan.
type pool struct {
	snap      *store.Snapshot
	network   string
	prefix    netip.Prefix
	first     netip.Addr // start of the range for automatic allocation
	size      uint32
	gateway   netip.Addr
	allocated map[netip.Addr]bool // by this plan
	fixed     []netip.Addr        // given only to those who ask for them
	taken     []uint64            // one bit per offset; nil until loadClaims
	full      bool
}

// newPools returns a pool for each usable subnet of the network.
func newPools(snap *store.Snapshot, n *cluster.Network) []*pool {
	var out []*pool
	for _, c := range n.Subnets() {
		addrBits := c.Subnet.Addr().BitLen()
		hostBits := addrBits - c.Subnet.Bits()
		if hostBits < 2 || (addrBits == 32 && hostBits > 24) {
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
			fixed:     listFixedAddresses(snap, n),
			gateway:   c.Gateway,
			allocated: map[netip.Addr]bool{},
		}

		// Skip the network and broadcast addresses.
		p.first = ipRange.Addr().Next()
		p.size = maxIPv6PoolSize
		if bits := addrBits - ipRange.Bits(); addrBits == 32 || bits < 20 {
			p.size = 1<<bits - 2
		}

		out = append(out, p)
	}

	return out
}

// newIPv4Pool returns the pool of the network's first IPv4 subnet, or nil.
func newIPv4Pool(snap *store.Snapshot, n *cluster.Network) *pool {
	for _, p := range newPools(snap, n) {
		if p.prefix.Addr().Is4() {
			return p
		}
	}
	return nil
}

// low32 returns the last 32 bits of an address. A pool's addresses differ only in those.
func low32(a netip.Addr) uint32 {
	b := a.As16()
	return binary.BigEndian.Uint32(b[12:])
}

// offset returns the distance of a from p.first. It is at least p.size if a is outside the pool's range.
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

// isFree reports whether the address at offset is available.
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

// loadClaims reads all of the network's claims into the bitmap p.taken.
func (p *pool) loadClaims() {
	p.taken = make([]uint64, p.size/64+1)
	p.markTaken(p.gateway)
	for a := range p.allocated {
		p.markTaken(a)
	}

	// Strip the address from a claim ID to get the prefix of the network's address claims.
	prefix := cluster.ClaimAddr(p.network, netip.Addr{})
	prefix = prefix[:len(prefix)-len(netip.Addr{}.String())]
	for c := range store.ListPrefix[*cluster.Claim](p.snap, prefix) {
		if a, err := netip.ParseAddr(c.ID[len(prefix):]); err == nil {
			p.markTaken(a)
		}
	}
}

// markTaken sets the address's bit, if the bitmap is loaded.
func (p *pool) markTaken(a netip.Addr) {
	if o := p.offset(a); p.taken != nil && o < p.size {
		p.taken[o/64] |= 1 << (o % 64)
	}
}

// allocateFrom allocates the first free address at or after offset, wrapping around. ok is false if the pool is full.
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
			i += 63 // skip a full word
			continue
		}

		if p.isFree(o) && !slices.Contains(p.fixed, p.addr(o)) {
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

// allocateExact allocates a requested address, or returns Docker's error text. freeSoon is true if its previous owner
// no longer uses it and the claim merely awaits deletion.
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

// firstChoice returns the offset at which the search for an owner's address starts. A hash makes collisions rare, and
// avoids giving an address that was just freed to another owner.
func (p *pool) firstChoice(owner string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(owner)) // a hash.Hash never fails
	return h.Sum32() % p.size
}
