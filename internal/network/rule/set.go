package rule

import (
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Set describes a set or, if it has a Value, a map.
type Set struct {
	Name       string
	Key, Value Type
	// Typeof is nft's "typeof": the fields that the key and the value come from. A set needs it if nft has no type for
	// one of them. An nft that does not understand it goes by Key and Value.
	Typeof []Field
	// Ranges means that the keys are subnets; see [Ranges].
	Ranges bool
	// Dynamic is the number of elements that rules may add, or 0 if they add none.
	Dynamic uint32
	// Timeout, if set, is how long an element stays after a rule last added it.
	Timeout time.Duration
	// ID identifies a set without a name in the transaction that creates it.
	ID uint32
}

// IsMap reports whether the set's elements have values.
func (s Set) IsMap() bool { return s.Value != Type{} }

// Element is an element of a set or map.
type Element struct {
	Key, Value []byte
	// Goto is the value in a map of [TypeVerdict]: the name of a chain.
	Goto string
	// Returns makes that a [Jump].
	Returns bool
	// End marks the first key behind a range.
	End bool
	// Packets and Bytes are what [Field.CountIn] has counted, and Expires is what is left of the set's timeout.
	Packets, Bytes uint64
	Expires        time.Duration
	// Timeout, if set, replaces the timeout of the element's set.
	Timeout time.Duration
}

// Type is the type of a set's keys or values. The kernel heeds only its size. The rest tells nft how to list the
// elements, which Debian 11's nft cannot do for a [Tuple] with a [TypeNumber]: it aborts.
type Type struct {
	ID    uint32 // from nft's include/datatype.h
	Size  uint32 // in bytes
	order uint32 // of its bytes
}

const (
	hostOrder    = 1
	networkOrder = 2
)

// The types that are the same in all families.
var (
	TypeNumber     = Type{4, 4, hostOrder}
	TypeZone       = Type{4, 2, hostOrder}
	TypeThreeBytes = Type{4, 3, networkOrder}
	TypeMAC        = Type{9, 6, networkOrder}
	TypeProtocol   = Type{12, 1, networkOrder}
	TypePort       = Type{13, 2, networkOrder}
	TypeMark       = Type{19, 4, hostOrder}
	TypeName       = Type{41, unix.IFNAMSIZ, hostOrder}
	TypeVerdict    = Type{ID: unix.NFT_DATA_VERDICT}
)

// Tuple returns the type that is made of the given ones; see [Values] and [Join].
func Tuple(types ...Type) (tuple Type) {
	const bitsPerType = 6
	for _, t := range types {
		tuple.ID = tuple.ID<<bitsPerType | t.ID
		tuple.Size += words(t.Size) * wordSize
	}
	return tuple
}

// Values encodes a value of a [Tuple], in which each member fills whole words.
func Values(members ...[]byte) (tuple []byte) {
	var padding [wordSize]byte
	for _, m := range members {
		tuple = append(tuple, m...)
		tuple = append(tuple, padding[:-len(m)&(wordSize-1)]...)
	}
	return tuple
}

// Name encodes the name of an interface.
func Name(name string) []byte {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return padded
}

// Port encodes a port, or another field of two bytes in a header.
func Port(port uint16) []byte { return binary.BigEndian.AppendUint16(nil, port) }

// Number encodes a mark, or a position among backends.
func Number(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }

// Ranges returns the elements for subnets of one family, with their values if the set is a map. It leaves out a subnet
// that lies within another, which the kernel would refuse.
func Ranges(subnets map[netip.Prefix][]byte) (elements []Element) {
	var previous netip.Prefix
	for _, p := range slices.SortedFunc(maps.Keys(subnets), netip.Prefix.Compare) {
		if previous.Contains(p.Addr()) {
			continue
		}

		previous = p
		elements = append(elements, Element{Key: p.Masked().Addr().AsSlice(), Value: subnets[p]})
		if end := lastAddr(p).Next(); end.IsValid() { // the last range of all stays open
			elements = append(elements, Element{Key: end.AsSlice(), End: true})
		}
	}

	return elements
}

func lastAddr(p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}

	last, _ := netip.AddrFromSlice(b)
	return last
}
