package network_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"shoal.dev/shoal/lab"
)

// probePort is where every party listens, for TCP and UDP.
const probePort = 7777

// probe is a message with its own number. Its receiver notes the arrival, so a path counts even if no reply finds back.
type probe struct {
	from *party
	to   []*party // any of which may get it
	row  string

	kind   int // of its socket
	dest   netip.AddrPort
	device int    // the sender's interface, for a raw frame or a link-local address
	frame  *frame // if set, it wraps the number, behind header
	header []byte

	isOpen     bool // what the table says
	isOptional bool // it need not arrive even so
	hasArrived atomic.Bool
}

func newProbe(from *party, row string, kind int, dest netip.AddrPort, to ...*party) *probe {
	return &probe{from: from, to: to, row: row, kind: kind, dest: dest}
}

func (p *probe) String() string {
	kind := map[int]string{syscall.SOCK_STREAM: "TCP", syscall.SOCK_DGRAM: "UDP", syscall.SOCK_RAW: "a frame"}[p.kind]
	if p.frame != nil {
		kind += fmt.Sprintf(" (%s %s > %s)", p.frame.source, p.frame.sourceMAC, p.frame.destMAC)
	}
	return fmt.Sprintf("%s from %s to %s at %s, as %q: arrived: %v, want %v",
		kind, p.from, p.to, p.dest, p.row, p.hasArrived.Load(), p.isOpen)
}

func (p *probe) isRight() bool { return p.hasArrived.Load() == p.isOpen || p.isOpen && p.isOptional }

// listen notes the probes that reach the party, until ctx ends.
func (p *party) listen(ctx context.Context, group *sync.WaitGroup, probes []*probe) error {
	readProbe := func(from io.Reader) error {
		var number uint32
		err := binary.Read(from, binary.BigEndian, &number)
		if err == nil && int(number) < len(probes) && slices.Contains(probes[number].to, p) {
			probes[number].hasArrived.Store(true)
		}
		return err
	}
	serve := func(socket io.Closer, once func() error) {
		context.AfterFunc(ctx, func() { _ = socket.Close() })
		group.Go(func() {
			for once() == nil {
				continue
			}
			_ = socket.Close()
		})
	}

	return lab.Within(p.namespace, func() error {
		udp, err := net.ListenUDP("udp", &net.UDPAddr{Port: probePort})
		if err != nil {
			return err
		}
		serve(udp, func() error { return readProbe(udp) })

		tcp, err := net.ListenTCP("tcp", &net.TCPAddr{Port: probePort})
		if err != nil {
			return err
		}
		serve(tcp, func() error {
			conn, err := tcp.Accept()
			if err == nil {
				serve(conn, func() error { return readProbe(conn) })
			}
			return err
		})
		return nil
	})
}

// sendProbes repeats each party's probes until those that must arrive have done so once more, or the time is up.
func sendProbes(ctx context.Context, probes []*probe) error {
	bySender := map[*party]map[int]*probe{}
	for number, p := range probes {
		if bySender[p.from] == nil {
			bySender[p.from] = map[int]*probe{}
		}

		bySender[p.from][number] = p
		if p.isOpen {
			p.hasArrived.Store(false)
		}
	}

	for from, own := range bySender {
		if err := lab.Within(from.namespace, func() error { return sendOwnProbes(ctx, own) }); err != nil {
			return fmt.Errorf("%s: %w", from, err)
		}
	}
	return nil
}

// sendOwnProbes sends probes, by their numbers, from the calling thread's namespace.
func sendOwnProbes(ctx context.Context, probes map[int]*probe) error {
	raw, err := syscall.Socket(syscall.AF_PACKET, syscall.SOCK_RAW|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(raw)

	sockets := map[int]int{}
	defer func() {
		for _, fd := range sockets {
			_ = syscall.Close(fd)
		}
	}()

	for number, p := range probes {
		if p.kind != syscall.SOCK_RAW {
			sockets[number], err = p.connect()
			if err != nil {
				return err
			}
		}
	}

	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	// An error of sending is one way for a path to be closed, and the caller names what is missing.
	_ = lab.WaitPatiently(ctx, "the probes arrive", func(context.Context) (missing error) {
		for number, p := range probes {
			if p.isOpen && !p.isRight() {
				missing = io.ErrNoProgress
			}

			switch message := p.encode(number); {
			case p.hasArrived.Load():
			case p.kind == syscall.SOCK_RAW:
				_ = syscall.Sendto(raw, message, 0, &syscall.SockaddrLinklayer{Ifindex: p.device})
			default:
				_, _ = syscall.Write(sockets[number], message)
			}
		}
		return missing
	})
	return nil
}

// connect returns a socket that has begun to connect, if there is a route.
func (p *probe) connect() (fd int, err error) {
	family, port := syscall.AF_INET6, int(p.dest.Port())
	var dest syscall.Sockaddr = &syscall.SockaddrInet6{Addr: p.dest.Addr().As16(), Port: port, ZoneId: uint32(p.device)}
	if p.dest.Addr().Is4() {
		family, dest = syscall.AF_INET, &syscall.SockaddrInet4{Addr: p.dest.Addr().As4(), Port: port}
	}

	fd, err = syscall.Socket(family, p.kind|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	if err == nil {
		err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_BROADCAST, 1)
		_ = syscall.Connect(fd, dest)
	}
	return fd, err
}

func (p *probe) encode(number int) []byte {
	message := binary.BigEndian.AppendUint32(nil, uint32(number))
	if p.frame != nil {
		return slices.Concat(p.header, p.frame.wrap(message))
	}
	return message
}

// frame holds the addresses of a UDP datagram to probePort in an Ethernet frame.
type frame struct {
	destMAC, sourceMAC net.HardwareAddr
	source, dest       netip.Addr
}

// wrap returns the frame with a short message of an even length (RFC 768, 791 and 8200).
func (f *frame) wrap(message []byte) []byte {
	const ttl, protocol = 64, syscall.IPPROTO_UDP
	size, port := byte(8+len(message)), binary.BigEndian.AppendUint16(nil, probePort)
	addrs := slices.Concat(f.source.AsSlice(), f.dest.AsSlice())

	udp := slices.Concat(port, port, []byte{0, size})
	udp = slices.Concat(udp, checksum(addrs, []byte{0, protocol, 0, size}, udp, message), message)

	ip := []byte{0x86, 0xdd, 0x60, 0, 0, 0, 0, size, protocol, ttl}
	if f.dest.Is4() {
		head := []byte{0x45, 0, 0, 20 + size, 0, 0, 0, 0, ttl, protocol}
		ip = slices.Concat([]byte{0x08, 0}, head, checksum(head, addrs))
	}
	return slices.Concat([]byte(f.destMAC), f.sourceMAC, ip, addrs, udp)
}

// checksum returns the internet checksum (RFC 1071), and never 0, which to UDP means none.
func checksum(parts ...[]byte) []byte {
	sum := 0
	for word := range slices.Chunk(slices.Concat(parts...), 2) {
		sum += int(binary.BigEndian.Uint16(word))
	}
	return binary.BigEndian.AppendUint16(nil, ^uint16(sum%0xffff))
}
