// Package probe sends test packets into a tunnel, and watches for them at its other end. Package tunnelcheck decides
// what to send, and what the arrivals mean.
//
// The sender is an ordinary UDP socket, so that a network card treats its packets as it treats a container's. The
// watcher is a packet socket: it sees packets whose checksums are wrong, and those that the host's firewall would keep
// from a program. Neither changes the host.
//
// Nodes of different versions exchange these types and packets, so their fields and layout must not change.
package probe

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/netns"
)

const (
	// MaxPackets limits the packets of one [Tunnel.Send].
	MaxPackets = 24
	// DiscardPort is the packets' destination (RFC 863). Nothing needs to listen there.
	DiscardPort = 9
	firstTTL    = 64
	// sendTimeout limits the wait for room in the socket's buffer.
	sendTimeout = time.Second
	// watchBuffer, in bytes, holds MaxPackets of any size.
	watchBuffer = 2 << 20
)

// Tunnel is this host's end of a tunnel to one other node.
type Tunnel struct {
	// NetNS is the path of the device's namespace, or empty for the process's own.
	NetNS string
	// Device is the index of the tunnel's interface.
	Device int
	// Local and Remote are the two nodes' IPv4 addresses inside the tunnel.
	Local, Remote netip.Addr
	End           End
}

// End describes one end of a tunnel to the node that judges it.
type End struct {
	// MTU is the size of the largest packet that fits into the tunnel, and Overhead what the tunnel adds, in bytes.
	MTU, Overhead int
	// Encrypted means that the tunnel is, or goes through, WireGuard.
	Encrypted bool
	// Addr is the address and UDP port at which the host receives the tunnel's packets.
	Addr netip.AddrPort
	// Uplink is the host's interface that carries them. It is zero if unknown.
	Uplink Uplink
}

// Uplink describes a host's interface.
type Uplink struct {
	Name, Driver string
	MTU          int
}

// Send sends the packets to the other node. It returns InvalidArgument for too many, or for one that does not fit.
func (t *Tunnel) Send(ctx context.Context, token Token, packets []Packet) error {
	if len(packets) > MaxPackets {
		return errdefs.ErrInvalidArgument.WithMessage(
			fmt.Sprintf("%d test packets: at most %d are sent at a time", len(packets), MaxPackets))
	}

	for _, p := range packets {
		if p.Size < MinSize || p.Size > t.End.MTU {
			return errdefs.ErrInvalidArgument.WithMessage(
				fmt.Sprintf("a test packet of %d bytes: the tunnel takes %d to %d", p.Size, MinSize, t.End.MTU))
		}
	}

	conn, err := t.openSender(ctx)
	if err != nil {
		return fmt.Errorf("opening a socket on the tunnel: %w", err)
	}
	defer conn.Close()

	if err := conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}

	// Each packet gets another TTL, or the receiver's offloads would merge packets of one size.
	for i, p := range packets {
		if err := t.sendPacket(conn, token, p, firstTTL+i); err != nil {
			return fmt.Errorf("sending %d bytes: %w", p.Size, err)
		}
	}

	return nil
}

// openSender returns a socket that sends straight into the device, since no route leads to a node's own mesh address.
// It ignores what the kernel has learned of the path's MTU, and never fragments.
func (t *Tunnel) openSender(ctx context.Context) (*net.UDPConn, error) {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		return setOptions(raw,
			option{unix.SOL_SOCKET, unix.SO_BINDTOIFINDEX, t.Device},
			option{unix.SOL_SOCKET, unix.SO_DONTROUTE, 1},
			option{unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE})
	}}

	var conn net.PacketConn
	err := t.inNamespace(func() (err error) {
		conn, err = config.ListenPacket(ctx, "udp4", netip.AddrPortFrom(t.Local, 0).String())
		return err
	})
	if err != nil {
		return nil, err
	}

	return conn.(*net.UDPConn), nil
}

func (t *Tunnel) sendPacket(conn *net.UDPConn, token Token, p Packet, ttl int) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}

	noChecksum := option{unix.SOL_SOCKET, unix.SO_NO_CHECK, 0}
	if p.Bare {
		noChecksum.value = 1
	}

	if err := setOptions(raw, noChecksum, option{unix.IPPROTO_IP, unix.IP_TTL, ttl}); err != nil {
		return err
	}

	_, err = conn.WriteToUDPAddrPort(p.payload(token), netip.AddrPortFrom(t.Remote, DiscardPort))
	return err
}

// option is a socket option.
type option struct{ level, name, value int }

func setOptions(raw syscall.RawConn, options ...option) error {
	var failed error
	err := raw.Control(func(fd uintptr) {
		for _, o := range options {
			failed = errors.Join(failed, unix.SetsockoptInt(int(fd), o.level, o.name, o.value))
		}
	})
	return errors.Join(err, failed)
}

func (t *Tunnel) inNamespace(do func() error) error {
	ns, err := netns.Open(t.NetNS)
	if err != nil {
		return err
	}
	defer ns.Close()

	return ns.Do(do)
}

// Watcher receives the test packets of one token.
type Watcher struct {
	token  Token
	socket *os.File
}

// Watch begins to collect the packets with this token that come out of the tunnel.
func (t *Tunnel) Watch(token Token) (*Watcher, error) {
	w := &Watcher{token: token}
	err := t.inNamespace(func() error {
		// With protocol 0, the socket receives nothing until it is bound.
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		if err := bindWatcher(fd, t.Device, token); err != nil {
			return errors.Join(err, unix.Close(fd))
		}

		w.socket = os.NewFile(uintptr(fd), "packet socket")
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("opening a packet socket on the tunnel: %w", err)
	}

	return w, nil
}

// bindWatcher binds a packet socket to a device. Its filter leaves the tasks' traffic in the kernel.
func bindWatcher(fd, device int, token Token) error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: headersSize},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: binary.BigEndian.Uint32(token[:]), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: maxSize},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program); err != nil {
		return err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_AUXDATA, 1); err != nil {
		return err
	}

	// A user namespace may not do this, and the default holds a round at an MTU of 1500.
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, watchBuffer)

	ipv4 := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP))
	return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: ipv4, Ifindex: device})
}

// Next waits for a packet. It fails once the watcher is closed.
func (w *Watcher) Next() (Arrival, error) {
	raw, err := w.socket.SyscallConn()
	if err != nil {
		return Arrival{}, err
	}

	data, control := make([]byte, maxSize), make([]byte, unix.CmsgSpace(64))
	for {
		var n, controlSize int
		var failed error
		err := raw.Read(func(fd uintptr) bool {
			n, controlSize, _, _, failed = unix.Recvmsg(int(fd), data, control, 0)
			return !errors.Is(failed, unix.EAGAIN)
		})
		if err != nil || failed != nil {
			return Arrival{}, errors.Join(err, failed)
		}

		if a, ok := parseArrival(data[:n], w.token, isUnfinished(control[:controlSize])); ok {
			return a, nil
		}
	}
}

// Close ends the watch, and a call of Next that waits.
func (w *Watcher) Close() error { return w.socket.Close() }

// isUnfinished reports whether a packet has never left memory, as on veth and virtio, so that nobody has filled in its
// checksum or will read it. control holds its tpacket_auxdata, which begins with its status; see packet(7).
//
// TP_STATUS_CSUM_VALID proves nothing here: it is left over from the tunnel's outer packet.
func isUnfinished(control []byte) bool {
	messages, err := unix.ParseSocketControlMessage(control)
	if err != nil || len(messages) == 0 || len(messages[0].Data) < 4 {
		return false
	}

	status := binary.NativeEndian.Uint32(messages[0].Data)
	return status&unix.TP_STATUS_CSUMNOTREADY != 0
}

// DriverOf returns the driver of an interface in the calling thread's namespace, or "" if it is unknown.
func DriverOf(name string) string {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(fd)

	info, err := unix.IoctlGetEthtoolDrvinfo(fd, name)
	if err != nil {
		return ""
	}

	return unix.ByteSliceToString(info.Driver[:])
}
