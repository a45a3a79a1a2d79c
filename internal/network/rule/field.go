package rule

import (
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Field is a value that a rule takes from the packet or its connection, or computes.
type Field struct {
	size uint32 // in bytes
	load func(register uint32) Part
	// typeof describes the field to nft, if it may stand in [Set.Typeof].
	typeof []byte
}

// The fields that are the same in all families. [Family] has the addresses.
var (
	// InName and OutName are the names of the interfaces by which the packet came and will leave; see [Name].
	InName  = meta(expr.MetaKeyIIFNAME, unix.IFNAMSIZ)
	OutName = meta(expr.MetaKeyOIFNAME, unix.IFNAMSIZ)

	DestMAC   = payload(expr.PayloadBaseLLHeader, 0, 6)
	SourceMAC = payload(expr.PayloadBaseLLHeader, 6, 6).describedAs(typeofSourceMAC)
	EtherType = meta(expr.MetaKeyPROTOCOL, 2)

	// Protocol is the number of the transport protocol.
	Protocol = meta(expr.MetaKeyL4PROTO, 1)
	// DestPort is valid for TCP, UDP and SCTP; see [Port].
	DestPort = Transport(2, 2)

	// Mark is the packet's mark; see [Number].
	Mark = meta(expr.MetaKeyMARK, 4).describedAs(describe(kindMeta, unix.NFT_META_MARK))
	// Zone is the conntrack zone of the original direction: two bytes in the host's order.
	Zone = originalField(unix.NFT_CT_ZONE).describedAs(typeofZone)
	// OriginalDestPort is the port that the client dialed, before any translation.
	OriginalDestPort = originalField(unix.NFT_CT_PROTO_DST)

	// isTransparent ends its rule if no socket would get the packet.
	isTransparent = Field{size: 1, load: func(r uint32) Part {
		return encode(&expr.Socket{Key: expr.SocketKeyTransparent, Register: r})
	}}
)

func originalField(key uint32) Field {
	return Field{size: 2, load: func(r uint32) Part { return original(key, unix.NFTA_CT_DREG, r) }}
}

// Network returns some bytes of the IP or ARP header.
func Network(offset, size uint32) Field { return payload(expr.PayloadBaseNetworkHeader, offset, size) }

// Transport returns some bytes of what follows the IP header.
func Transport(offset, size uint32) Field {
	const base = expr.PayloadBaseTransportHeader
	return payload(base, offset, size).describedAs(typeofBytes(base, offset, size))
}

// Constant returns a field that always has the given value.
func Constant(value []byte) Field {
	return Field{size: uint32(len(value)), load: func(r uint32) Part {
		return encode(&expr.Immediate{Register: r, Data: value})
	}}
}

// Random returns a random [Number] below n.
func Random(n int) Field {
	return Field{size: 4, load: func(r uint32) Part {
		return encode(&expr.Numgen{Register: r, Modulus: uint32(n), Type: unix.NFT_NG_RANDOM})
	}}
}

// Join returns the fields as one, for the key of a set whose type is a [Tuple].
func Join(fields ...Field) Field {
	var size uint32
	for _, f := range fields {
		size += words(f.size) * wordSize
	}

	return Field{size: size, typeof: typeofTuple(fields), load: func(r uint32) (all Part) {
		for _, f := range fields {
			all = append(all, f.load(r)...)
			r += words(f.size)
		}
		return all
	}}
}

// Is holds if the field has the given value.
func (f Field) Is(value []byte) Part { return f.compare(expr.CmpOpEq, value) }

// IsNot holds if the field has another value.
func (f Field) IsNot(value []byte) Part { return f.compare(expr.CmpOpNeq, value) }

// Between holds if the field, in network order, is at least low and at most high.
func (f Field) Between(low, high []byte) Part {
	return All(f.compare(expr.CmpOpGte, low), encode(&expr.Cmp{Op: expr.CmpOpLte, Register: first, Data: high}))
}

// In holds if the field's value is in the set.
func (f Field) In(s Set) Part {
	return All(f.load(first), encode(&expr.Lookup{SourceRegister: first, SetName: s.Name, SetID: s.ID}))
}

// NotIn holds if the field's value is not in the set.
func (f Field) NotIn(s Set) Part {
	return All(f.load(first), encode(&expr.Lookup{
		SourceRegister: first,
		SetName:        s.Name,
		SetID:          s.ID,
		Invert:         true,
	}))
}

// Map returns what the map has for the field's value. If it has nothing, the rule does not match.
func (f Field) Map(m Set) Field {
	return Field{size: m.Value.Size, load: func(r uint32) Part { return All(f.load(r), lookUp(m, r, r)) }}
}

// Dispatch goes to the chain that a map of [TypeVerdict] has for the field's value, if any.
func (f Field) Dispatch(m Set) Part {
	return All(f.load(first), lookUp(m, first, unix.NFT_REG_VERDICT))
}

// AddTo adds the field's value to a dynamic set, or renews it there.
func (f Field) AddTo(s Set) Part { return f.update(s) }

// CountIn does the same as AddTo, and counts the packet in the set's element.
func (f Field) CountIn(s Set) Part { return f.update(s, &expr.Counter{}) }

func (f Field) update(s Set, with ...expr.Any) Part {
	return All(f.load(first), encode(&expr.Dynset{
		SrcRegKey: first,
		SetName:   s.Name,
		Operation: unix.NFT_DYNSET_OP_UPDATE,
		Exprs:     with,
	}))
}

func (f Field) compare(op expr.CmpOp, value []byte) Part {
	return All(f.load(first), encode(&expr.Cmp{Op: op, Register: first, Data: value}))
}

func (f Field) hasAny(bits uint32) Part { return f.masked(Number(bits)).IsNot(Number(0)) }

func (f Field) masked(mask []byte) Field {
	return Field{size: f.size, load: func(r uint32) Part {
		return All(f.load(r), encode(&expr.Bitwise{
			SourceRegister: r,
			DestRegister:   r,
			Len:            f.size,
			Mask:           mask,
			Xor:            make([]byte, f.size),
		}))
	}}
}

func lookUp(m Set, key, value uint32) Part {
	return encode(&expr.Lookup{
		SourceRegister: key,
		DestRegister:   value,
		IsDestRegSet:   true,
		SetName:        m.Name,
		SetID:          m.ID,
	})
}

func meta(key expr.MetaKey, size uint32) Field {
	return Field{size: size, load: func(r uint32) Part { return encode(&expr.Meta{Key: key, Register: r}) }}
}

func conntrack(key expr.CtKey, size uint32) Field {
	return Field{size: size, load: func(r uint32) Part { return encode(&expr.Ct{Key: key, Register: r}) }}
}

func addressType(of expr.Fib) Field {
	return Field{size: 4, load: func(r uint32) Part {
		e := of
		e.Register, e.ResultADDRTYPE = r, true
		return encode(&e)
	}}
}

func payload(base expr.PayloadBase, offset, size uint32) Field {
	return Field{size: size, load: func(r uint32) Part {
		return encode(&expr.Payload{
			DestRegister: r,
			Base:         base,
			Offset:       offset,
			Len:          size,
		})
	}}
}
