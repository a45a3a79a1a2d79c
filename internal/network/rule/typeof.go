package rule

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// The kernel stores notes with a set, and does not read them. They tell nft how to list the set. That matters, because
// people save their firewall with "nft list ruleset", and nft loads none of it if one rule does not fit its set's type.
//
// A note is a kind, a length and data, which may be further notes. The kinds are from libnftnl's udata.h.
const (
	noteKeyOrder    = 0
	noteValueOrder  = 1
	noteKeyTypeof   = 3
	noteValueTypeof = 4
)

// Notes returns the notes to store with the set.
func (s Set) Notes() []byte {
	notes := numberNote(noteKeyOrder, s.Key.order)
	if s.IsMap() {
		notes = append(notes, numberNote(noteValueOrder, s.Value.order)...)
	}

	for i, f := range s.Typeof {
		notes = append(notes, note(byte(noteKeyTypeof+i), f.typeof)...)
	}
	return notes
}

// How nft describes a field: its kind (expression.h) and, for a header's, the protocol and the member (proto.h).
const (
	kindPayload, kindMeta, kindConntrack, kindTuple = 7, 9, 12, 13

	protocolIPv4, memberSource4       = 12, 11
	protocolIPv6, memberSource6       = 13, 8
	protocolEthernet, memberSourceMAC = 17, 2

	bothDirections = 0xffffffff
)

var (
	typeofSourceMAC = describe(kindPayload, protocolEthernet, memberSourceMAC)
	typeofSource4   = describe(kindPayload, protocolIPv4, memberSource4)
	typeofSource6   = describe(kindPayload, protocolIPv6, memberSource6)
	typeofZone      = describe(kindConntrack, unix.NFT_CT_ZONE, bothDirections)
)

// typeofBytes describes bytes of a header for which nft has no name. nft counts headers from 1, and sizes in bits.
func typeofBytes(base expr.PayloadBase, offset, size uint32) []byte {
	return describe(kindPayload, 0, 0, uint32(base)+1, 8*offset, 8*size)
}

func typeofTuple(fields []Field) []byte {
	var members []byte
	for i, f := range fields {
		members = append(members, note(byte(i), f.typeof)...)
	}
	return slices.Concat(numberNote(0, kindTuple), note(1, members))
}

func describe(kind uint32, details ...uint32) []byte {
	var notes []byte
	for i, d := range details {
		notes = append(notes, numberNote(byte(i), d)...)
	}
	return slices.Concat(numberNote(0, kind), note(1, notes))
}

func (f Field) describedAs(typeof []byte) Field {
	f.typeof = typeof
	return f
}

func note(kind byte, data []byte) []byte { return append([]byte{kind, byte(len(data))}, data...) }

func numberNote(kind byte, n uint32) []byte {
	return note(kind, binary.NativeEndian.AppendUint32(nil, n))
}
