package framefilter

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// Program is classic BPF (Documentation/networking/filter.rst), as a filter or as a piece of one.
type Program []unix.SockFilter

// The verdicts are TC_ACT_UNSPEC, which leaves the frame to other programs' filters, and TC_ACT_SHOT.
var (
	pass = Program{{Code: unix.BPF_RET | unix.BPF_K, K: 1<<32 - 1}}
	drop = Program{{Code: unix.BPF_RET | unix.BPF_K, K: 2}}
)

// condition holds if all its comparisons do.
type condition []comparison

// comparison holds if load leaves value in the accumulator.
type comparison struct {
	load  Program
	value uint32
}

// has holds if the frame has the given bytes at an offset. A frame that is too short passes the whole filter, and no
// network stack accepts it.
func has(offset uint32, value ...byte) (c condition) {
	for len(value) > 0 {
		size, width, n := uint16(unix.BPF_B), uint32(1), uint32(value[0])
		switch {
		case len(value) >= 4:
			size, width, n = unix.BPF_W, 4, binary.BigEndian.Uint32(value)
		case len(value) >= 2:
			size, width, n = unix.BPF_H, 2, uint32(binary.BigEndian.Uint16(value))
		}

		c = append(c, comparison{Program{{Code: unix.BPF_LD | size | unix.BPF_ABS, K: offset}}, n})
		offset, value = offset+width, value[width:]
	}

	return c
}

// hasBits is like [has] for only the bits of a mask.
func hasBits(offset uint32, value, mask []byte) (c condition) {
	masks := has(offset, mask...)
	for i, word := range has(offset, value...) {
		if bits := masks[i].value; bits != 0 {
			and := unix.SockFilter{Code: unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, K: bits}
			c = append(c, comparison{append(word.load, and), word.value & bits})
		}
	}
	return c
}

// within holds if the address at an offset is in the subnet.
func within(offset uint32, subnet netip.Prefix) condition {
	return hasBits(offset, subnet.Addr().AsSlice(), net.CIDRMask(subnet.Bits(), subnet.Addr().BitLen()))
}

// when runs the body if the condition holds. Without a verdict, the program goes on behind it.
func when(c condition, body ...Program) Program {
	p := slices.Concat(body...)
	for _, test := range slices.Backward(c) {
		skipJump := Program{{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: test.value, Jt: 1}}
		p = slices.Concat(test.load, skipJump, jumpOver(p), p)
	}
	return p
}

// require drops the frame unless one of the conditions holds.
func require(oneOf ...condition) Program {
	p := drop
	for _, c := range slices.Backward(oneOf) {
		p = slices.Concat(when(c, jumpOver(p)), p)
	}
	return p
}

// jumpOver returns a jump of p's length. A conditional one would reach only 255 instructions.
func jumpOver(p Program) Program {
	return Program{{Code: unix.BPF_JMP | unix.BPF_JA, K: uint32(len(p))}}
}
