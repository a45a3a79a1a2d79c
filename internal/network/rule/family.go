package rule

import (
	"net"
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

// Family holds the words that differ between IPv4 and IPv6.
type Family struct {
	IP network.Family
	// Number is the family of its tables, an NFPROTO constant.
	Number byte
	// Addr is the type of its addresses.
	Addr Type
	// Refuse drops the packet and answers "port unreachable".
	Refuse Part

	sourceOffset, destOffset uint32
	nextHop                  expr.RtKey
	typeofSource             []byte
}

// The offsets are those of RFC 791 and RFC 8200, the codes those of RFC 792 and RFC 4443.
var (
	IPv4 = Family{
		IP:           network.IPv4,
		Number:       unix.NFPROTO_IPV4,
		Addr:         Type{7, 4, networkOrder},
		Refuse:       Reject(3),
		sourceOffset: 12,
		destOffset:   16,
		nextHop:      expr.RtNexthop4,
		typeofSource: typeofSource4,
	}
	IPv6 = Family{
		IP:           network.IPv6,
		Number:       unix.NFPROTO_IPV6,
		Addr:         Type{8, 16, networkOrder},
		Refuse:       Reject(4),
		sourceOffset: 8,
		destOffset:   24,
		nextHop:      expr.RtNexthop6,
		typeofSource: typeofSource6,
	}
)

// Source returns the packet's source address.
func (f Family) Source() Field {
	return Network(f.sourceOffset, f.Addr.Size).describedAs(f.typeofSource)
}

// Dest returns the packet's destination address.
func (f Family) Dest() Field { return Network(f.destOffset, f.Addr.Size) }

// NextHop returns the gateway of the packet's route.
func (f Family) NextHop() Field {
	return Field{size: f.Addr.Size, load: func(r uint32) Part { return encode(&expr.Rt{Register: r, Key: f.nextHop}) }}
}

// StickySlot returns the [Number] to which the source address hashes; see [network.StickyTable].
func (f Family) StickySlot() Field {
	return Field{size: 4, load: func(r uint32) Part {
		return All(f.Source().load(r), encode(&expr.Hash{
			SourceRegister: r,
			DestRegister:   r,
			Length:         f.Addr.Size,
			Modulus:        network.StickySlots,
			Seed:           network.StickySeed,
			Type:           expr.HashTypeJenkins,
		}))
	}}
}

// SourceWithin holds if the source address is in the subnet.
func (f Family) SourceWithin(subnet netip.Prefix) Part { return within(f.sourceOffset, subnet) }

// DestWithin holds if the destination address is in the subnet.
func (f Family) DestWithin(subnet netip.Prefix) Part { return within(f.destOffset, subnet) }

func within(offset uint32, subnet netip.Prefix) Part {
	addr, bits := subnet.Masked().Addr().AsSlice(), subnet.Bits()
	if bits > 0 && bits%8 == 0 { // whole bytes need no mask
		return Network(offset, uint32(bits/8)).Is(addr[:bits/8])
	}
	return Network(offset, uint32(len(addr))).masked(net.CIDRMask(bits, 8*len(addr))).Is(addr)
}

// SNAT translates the connection's source address.
func (f Family) SNAT(addr Field) Part { return f.translate(expr.NATTypeSourceNAT, addr) }

// DNAT translates the connection's destination to an address, or to an address and a port as [Join] gives them.
func (f Family) DNAT(to Field) Part { return f.translate(expr.NATTypeDestNAT, to) }

func (f Family) translate(kind expr.NATType, to Field) Part {
	nat := &expr.NAT{Type: kind, Family: uint32(f.Number), RegAddrMin: first}
	if to.size > f.Addr.Size {
		nat.RegProtoMin = first + words(f.Addr.Size)
	}
	return All(to.load(first), encode(nat))
}
