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

// probes is how many addresses are looked up one by one before all claims of the pool are read at once.
const probes = 64

// mostGiven bounds how many addresses of an IPv6 subnet are given out to those that ask for none; others may be asked for.
const mostGiven = 1 << 20

// pool is the addresses of one subnet of a network, of either family, during one plan.
type pool struct {
	snap    *store.Snapshot
	network string
	prefix  netip.Prefix
	first   netip.Addr // of the addresses that may be given out
	size    uint32
	gateway netip.Addr
	given   map[netip.Addr]bool // by this plan
	taken   []uint64            // bit per offset; nil until all claims were read
	full    bool
}

// newPools are the pools of the network's subnets; none if it has no subnet yet.
func newPools(snap *store.Snapshot, n *cluster.Network) []*pool {
	var out []*pool
	for _, c := range n.Subnets() {
		whole := c.Subnet.Addr().BitLen()
		if whole-c.Subnet.Bits() > 24 && whole == 32 || whole-c.Subnet.Bits() < 2 {
			continue
		}

		from := c.Subnet
		if c.Range.IsValid() && from.Contains(c.Range.Addr()) && c.Range.Bits() > from.Bits() && whole-c.Range.Bits() >= 2 {
			from = c.Range.Masked()
		}

		p := &pool{
			snap:    snap,
			network: n.ID,
			prefix:  c.Subnet,
			gateway: c.Gateway,
			given:   map[netip.Addr]bool{},
		}
		// The first address of a subnet names it and the last is its broadcast address.
		p.first = from.Addr().Next()
		p.size = mostGiven
		if bits := whole - from.Bits(); whole == 32 || bits < 20 {
			p.size = 1<<bits - 2
		}

		out = append(out, p)
	}

	return out
}

// newPool is the pool of the network's first IPv4 subnet, or nil if it has none yet.
func newPool(snap *store.Snapshot, n *cluster.Network) *pool {
	for _, p := range newPools(snap, n) {
		if p.prefix.Addr().Is4() {
			return p
		}
	}
	return nil
}

// low is an address' last 32 bits, in which those of a pool differ.
func low(a netip.Addr) uint32 {
	b := a.As16()
	return binary.BigEndian.Uint32(b[12:])
}

// offset is how far an address is from the first; it is size or more for one that is not given out by itself.
func (p *pool) offset(a netip.Addr) uint32 {
	x, y := a.As16(), p.first.As16()
	if [12]byte(x[:12]) != [12]byte(y[:12]) {
		return math.MaxUint32
	}
	return low(a) - low(p.first) // wraps around below first
}

func (p *pool) addr(offset uint32) netip.Addr {
	b := p.first.As16()
	binary.BigEndian.PutUint32(b[12:], low(p.first)+offset)
	return netip.AddrFrom16(b).Unmap()
}

// free says whether the address at offset is nobody's.
func (p *pool) free(offset uint32) bool {
	if p.taken != nil {
		return p.taken[offset/64]&(1<<(offset%64)) == 0
	}

	a := p.addr(offset)
	if p.given[a] || a == p.gateway {
		return false
	}

	_, ok := store.Get[*cluster.Claim](p.snap, cluster.ClaimAddr(p.network, a))
	return !ok
}

// load reads all claims, so that a look-up costs nothing from then on.
func (p *pool) load() {
	p.taken = make([]uint64, p.size/64+1)
	p.mark(p.gateway)
	for a := range p.given {
		p.mark(a)
	}

	prefix := cluster.ClaimAddr(p.network, netip.Addr{})
	prefix = prefix[:len(prefix)-len(netip.Addr{}.String())]
	for c := range store.Prefix[*cluster.Claim](p.snap, prefix) {
		if a, err := netip.ParseAddr(c.ID[len(prefix):]); err == nil {
			p.mark(a)
		}
	}
}

// mark notes in taken that an address is somebody's.
func (p *pool) mark(a netip.Addr) {
	if o := p.offset(a); p.taken != nil && o < p.size {
		p.taken[o/64] |= 1 << (o % 64)
	}
}

// from gives out the first free address at or after offset, going round; ok is false if there is none.
func (p *pool) from(offset uint32) (a netip.Addr, ok bool) {
	if p.full || p.size == 0 {
		return netip.Addr{}, false
	}

	offset %= p.size
	for i := uint32(0); i < p.size; i++ {
		if i == probes && p.taken == nil {
			p.load()
		}

		o := (offset + i) % p.size
		if p.taken != nil && o%64 == 0 && o+64 <= p.size && p.taken[o/64] == ^uint64(0) {
			i += 63 // none of these 64
			continue
		}

		if p.free(o) {
			a := p.addr(o)
			p.give(a)
			return a, true
		}
	}

	p.full = true
	return netip.Addr{}, false
}

func (p *pool) give(a netip.Addr) {
	p.given[a] = true
	p.mark(a)
}

// take gives out an address that somebody asks for, or says in Docker's words why it cannot. soon says that its last owner
// has let go of it and some node has not yet.
func (p *pool) take(a netip.Addr) (problem string, soon bool) {
	if !p.prefix.Contains(a) || a == p.prefix.Masked().Addr() || !p.prefix.Contains(a.Next()) {
		return fmt.Sprintf("no configured subnet contains IP address %s", a), false
	}

	c, claimed := store.Get[*cluster.Claim](p.snap, cluster.ClaimAddr(p.network, a))
	if claimed || a == p.gateway || p.given[a] {
		return "Address already in use", claimed && (c.ReleasedAt != 0 || !inUse(p.snap, c))
	}

	p.give(a)
	return "", false
}

// next gives out an address for a task. Where it starts to look depends on the task, so that an address that was just
// freed is not the next to be taken and a look-up rarely meets a neighbour.
func (p *pool) next(taskID string) (a netip.Addr, ok bool) {
	h := fnv.New32a()
	h.Write([]byte(taskID)) // a hash.Hash never fails
	return p.from(h.Sum32())
}
