package probe

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// A test packet is IPv4 without options, and UDP. Its payload is the token, the round, the size and padding. Sizes are
// in bytes, and include the headers, as an MTU does.
const (
	ipSize      = 20
	headersSize = ipSize + 8
	roundOffset = headersSize + len(Token{})
	sizeOffset  = roundOffset + 1
	// MinSize is the size of the smallest test packet.
	MinSize = 64
	maxSize = 65535
)

// Token is a random number that tells the packets of one check from all others.
type Token [16]byte

// Packet describes a test packet.
type Packet struct {
	Size  int
	Round uint8
	// Bare means that it has no UDP checksum, so that a network card has none to fill in inside the tunnel's packet.
	Bare bool `json:",omitempty"`
}

// Arrival is a test packet that has come out of the tunnel.
type Arrival struct {
	Packet
	// Corrupt means that its checksum is wrong, so that no program would have received it.
	Corrupt bool `json:",omitempty"`
}

func (p Packet) payload(token Token) []byte {
	data := make([]byte, p.Size)
	copy(data[headersSize:], token[:])
	data[roundOffset] = p.Round
	binary.BigEndian.PutUint16(data[sizeOffset:], uint16(p.Size))
	return data[headersSize:]
}

// parseArrival reads an IP packet, and reports whether it is a whole test packet with this token. It verifies the
// checksum unless that is unfinished.
func parseArrival(data []byte, token Token, unfinished bool) (Arrival, bool) {
	const version4NoOptions = 0x45
	if len(data) < MinSize || data[0] != version4NoOptions || data[9] != unix.IPPROTO_UDP ||
		Token(data[headersSize:]) != token {
		return Arrival{}, false
	}

	if int(binary.BigEndian.Uint16(data[sizeOffset:])) != len(data) { // cut, or merged with another
		return Arrival{}, false
	}

	bare := binary.BigEndian.Uint16(data[ipSize+6:]) == 0
	return Arrival{
		Packet:  Packet{Size: len(data), Round: data[roundOffset], Bare: bare},
		Corrupt: !bare && !unfinished && sumUDP(data) != 0xffff,
	}, true
}

// sumUDP returns the ones' complement sum of a packet's pseudo-header and UDP datagram (RFC 768).
func sumUDP(data []byte) uint16 {
	const addrsOffset = 12 // the addresses end where the datagram begins
	sum := uint64(unix.IPPROTO_UDP + len(data) - ipSize)
	for i, b := range data[addrsOffset:] {
		sum += uint64(b) << (8 * (1 - i%2))
	}

	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}

	return uint16(sum)
}
