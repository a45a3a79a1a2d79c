// Package rule is the vocabulary in which Shoal writes nftables rules. It only encodes; package ruleset sends.
//
// A [Rule] is a list of parts: conditions, and then what to do if they all hold. Most conditions test a [Field] of the
// packet or its connection. These are the same rule in nft's language and in ours:
//
//	iifname @bridges ip daddr 127.0.0.0/8 drop
//	rule.Rule{rule.InName.In(bridges), rule.IPv4.DestWithin(loopback), rule.Drop}
//
// Unlike nft, this package adds no condition by itself: a rule that reads a port must first test the protocol. It uses
// nothing that Linux 5.16 lacks.
package rule

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Rule is a list of parts, which the kernel evaluates until a condition fails.
type Rule []Part

// Part is a condition or an action: some expressions, encoded for netlink.
type Part []byte

// All returns the parts as one.
func All(parts ...Part) Part { return slices.Concat(parts...) }

// first is the register that holds what a part is working on. Registers are numbered in words of four bytes.
const (
	first    = unix.NFT_REG32_00
	wordSize = 4
)

func words(size uint32) uint32 { return (size + wordSize - 1) / wordSize }

func encode(e expr.Any) Part {
	data, err := expr.Marshal(unix.NFPROTO_UNSPEC, e)
	if err != nil {
		panic(err) // only iptables' extensions can fail
	}
	return nl.NewRtAttr(unix.NLA_F_NESTED|unix.NFTA_LIST_ELEM, data).Serialize()
}

// Conditions that need no argument.
var (
	TCP = Protocol.Is([]byte{unix.IPPROTO_TCP})
	UDP = Protocol.Is([]byte{unix.IPPROTO_UDP})
	// LaterFragment holds for a part of an IPv4 packet other than the first, which alone has the ports (RFC 791).
	LaterFragment = Network(6, 2).masked([]byte{0x1f, 0xff}).IsNot([]byte{0, 0})
	// Ethernet holds for a packet with MAC addresses.
	Ethernet = meta(expr.MetaKeyIIFTYPE, 2).Is(binary.NativeEndian.AppendUint16(nil, unix.ARPHRD_ETHER))
	// SYN holds for a TCP segment that opens or accepts a connection.
	SYN = tcpFlags(tcpSYN|tcpRST, tcpSYN)
	// FirstSYN holds only for a segment that opens a connection, FIN for one that closes it, and RST for a reset.
	FirstSYN = tcpFlags(tcpSYN|tcpRST|tcpFIN|tcpACK, tcpSYN)
	FIN      = tcpFlags(tcpFIN, tcpFIN)
	RST      = tcpFlags(tcpRST, tcpRST)

	// FromHost and ToHost hold if the source or the destination is an address of this host.
	FromHost = addressType(expr.Fib{FlagSADDR: true}).Is(Number(unix.RTN_LOCAL))
	ToHost   = addressType(expr.Fib{FlagDADDR: true}).Is(Number(unix.RTN_LOCAL))
	// ToOtherHost holds if the destination is one other machine. MayBeToHost holds otherwise, as for a broadcast.
	ToOtherHost = addressType(expr.Fib{FlagDADDR: true}).Is(Number(unix.RTN_UNICAST))
	MayBeToHost = addressType(expr.Fib{FlagDADDR: true}).IsNot(Number(unix.RTN_UNICAST))
	// HasSocket holds if an ordinary TCP or UDP socket of this namespace would get the packet.
	HasSocket = isTransparent.Is([]byte{0})

	// New holds until a connection has had a reply. Known holds afterwards, and for its ICMP errors.
	New   = conntrack(expr.CtKeySTATE, 4).hasAny(expr.CtStateBitNEW)
	Known = conntrack(expr.CtKeySTATE, 4).hasAny(expr.CtStateBitESTABLISHED | expr.CtStateBitRELATED)
	// Redirected holds if the connection's destination was translated.
	Redirected = conntrack(expr.CtKeySTATUS, 4).hasAny(statusDestinationNAT)
	// Request holds for a packet from the side that opened the connection, and Reply for one from the other.
	Request = conntrack(expr.CtKeyDIRECTION, 1).Is([]byte{directionOriginal})
	Reply   = conntrack(expr.CtKeyDIRECTION, 1).Is([]byte{directionReply})
)

// From RFC 9293.
const (
	tcpFlagsOffset = 13
	tcpSYN, tcpRST = 0x02, 0x04
	tcpFIN, tcpACK = 0x01, 0x10
	tcpOptionMSS   = 2
)

// tcpFlags holds for a TCP segment that has, of the flags in mask, exactly those in set.
func tcpFlags(mask, set byte) Part {
	return All(TCP, Transport(tcpFlagsOffset, 1).masked([]byte{mask}).Is([]byte{set}))
}

// HasTCPOption holds for a TCP segment with an option of this kind.
func HasTCPOption(kind uint8) Part {
	isPresent := Field{size: 1, load: func(r uint32) Part {
		return encode(&expr.Exthdr{
			DestRegister: r,
			Op:           expr.ExthdrOpTcpopt,
			Type:         kind,
			Len:          1,
			Flags:        unix.NFT_EXTHDR_F_PRESENT,
		})
	}}
	return isPresent.Is([]byte{1})
}

// From uapi/linux/netfilter/nf_conntrack_common.h and nf_conntrack_tuple_common.h.
const (
	statusDestinationNAT              = 1 << 5
	directionOriginal, directionReply = 0, 1
)

// Actions that need no argument.
var (
	Accept = encode(&expr.Verdict{Kind: expr.VerdictAccept})
	Drop   = encode(&expr.Verdict{Kind: expr.VerdictDrop})
	Return = encode(&expr.Verdict{Kind: expr.VerdictReturn})
	// Reset refuses a TCP segment.
	Reset = encode(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
	// Masquerade translates the source to an address of the outgoing interface.
	Masquerade = encode(&expr.Masq{})
	// NoTrack exempts the packet from connection tracking.
	NoTrack = encode(&expr.Notrack{})
)

// Jump continues in another chain, and comes back if that decides nothing.
func Jump(chain string) Part { return encode(&expr.Verdict{Kind: expr.VerdictJump, Chain: chain}) }

// Goto continues in another chain for good.
func Goto(chain string) Part { return encode(&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}) }

// Reject drops the packet and answers "destination unreachable", with a code of its family's ICMP.
func Reject(code uint8) Part {
	return encode(&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: code})
}

// Log sends a copy of the packet to the socket that has bound an NFLOG group in the same namespace, if any.
func Log(group uint16) Part { return encode(&expr.Log{Key: 1 << unix.NFTA_LOG_GROUP, Group: group}) }

// SetMark sets the packet's mark.
func SetMark(to Field) Part {
	return All(to.load(first), encode(&expr.Meta{Key: expr.MetaKeyMARK, Register: first, SourceRegister: true}))
}

// SetZone sets the conntrack zone of the original direction.
func SetZone(to Field) Part {
	return All(to.load(first), original(unix.NFT_CT_ZONE, unix.NFTA_CT_SREG, first))
}

// SetDestMAC sets the frame's destination.
func SetDestMAC(to Field) Part {
	return All(to.load(first), encode(&expr.Payload{
		OperationType:  expr.PayloadWrite,
		SourceRegister: first,
		Base:           expr.PayloadBaseLLHeader,
		Len:            DestMAC.size,
	}))
}

// ClampMSS lowers the maximum segment size that a [SYN] offers. The kernel never raises it.
func ClampMSS(size uint16) Part {
	return All(Constant(Port(size)).load(first), encode(&expr.Exthdr{
		SourceRegister: first,
		Op:             expr.ExthdrOpTcpopt,
		Type:           tcpOptionMSS,
		Offset:         2,
		Len:            2,
	}))
}

// original encodes "ct original KEY", to be read or written as role says. Package expr omits the direction.
func original(key uint32, role int, register uint32) Part {
	e := nl.NewRtAttr(unix.NLA_F_NESTED|unix.NFTA_LIST_ELEM, nil)
	e.AddRtAttr(unix.NFTA_EXPR_NAME, nl.ZeroTerminated("ct"))

	data := e.AddRtAttr(unix.NLA_F_NESTED|unix.NFTA_EXPR_DATA, nil)
	data.AddRtAttr(unix.NFTA_CT_KEY, nl.BEUint32Attr(key))
	data.AddRtAttr(unix.NFTA_CT_DIRECTION, []byte{directionOriginal})
	data.AddRtAttr(role, nl.BEUint32Attr(register))
	return e.Serialize()
}
