package floating

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// A probe sends probeAttempts requests, and waits probeTimeout after each.
	probeAttempts = 3
	probeTimeout  = 100 * time.Millisecond

	// arpRequest starts a request for an IPv4 address on Ethernet (RFC 826).
	arpRequest      = "\x00\x01\x08\x00\x06\x04\x00\x01"
	arpSenderOffset = 14

	// These are from Neighbor Discovery (RFC 4861).
	ndpSolicitation  = 135
	ndpAdvertisement = 136
	ndpOverride      = 0x20
	ndpSourceMAC     = 1
	ndpTargetMAC     = 2
	ndpTargetOffset  = 8
	ndpHopLimit      = 255
)

// neighborSocket speaks ARP or Neighbor Discovery about one address on one interface. It does not receive what this
// host sends.
type neighborSocket struct {
	*os.File
	fd   int // of File
	link *netlink.LinkAttrs
	addr netip.Addr
}

func openNeighborSocket(link *netlink.LinkAttrs, addr netip.Addr) (*neighborSocket, error) {
	domain, kind, protocol := unix.AF_PACKET, unix.SOCK_DGRAM, 0
	if addr.Is6() {
		domain, kind, protocol = unix.AF_INET6, unix.SOCK_RAW, unix.IPPROTO_ICMPV6
	}

	fd, err := unix.Socket(domain, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, protocol)
	if err != nil {
		return nil, fmt.Errorf("opening a raw socket: %w", err)
	}

	s := &neighborSocket{os.NewFile(uintptr(fd), link.Name), fd, link, addr}
	if err := s.bind(); err != nil {
		s.Close()
		return nil, fmt.Errorf("binding a raw socket to %s: %w", link.Name, err)
	}

	return s, nil
}

func (s *neighborSocket) bind() error {
	if s.addr.Is4() {
		return unix.Bind(s.fd, s.arpBroadcast())
	}

	return errors.Join(
		unix.BindToDevice(s.fd, s.link.Name),
		unix.SetsockoptInt(s.fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, ndpHopLimit),
		unix.SetsockoptInt(s.fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0),
	)
}

// announce makes the subnet's hosts replace the MAC address that they have cached.
func (s *neighborSocket) announce() error {
	if s.addr.Is4() {
		return s.sendARP(s.addr)
	}
	return s.sendNDP(netip.IPv6LinkLocalAllNodes().As16(), ndpAdvertisement, ndpOverride, ndpTargetMAC)
}

// solicit asks who has the address, without claiming it (RFC 5227).
func (s *neighborSocket) solicit() error {
	if s.addr.Is4() {
		return s.sendARP(netip.IPv4Unspecified())
	}

	group := netip.MustParseAddr("ff02::1:ff00:0").As16() // the solicited-node address takes the last three bytes
	copy(group[13:], s.addr.AsSlice()[13:])
	return s.sendNDP(group, ndpSolicitation, 0, ndpSourceMAC)
}

// probe reports whether another host claims the address.
func (s *neighborSocket) probe() (bool, error) {
	for range probeAttempts {
		if err := errors.Join(s.solicit(), s.SetReadDeadline(time.Now().Add(probeTimeout))); err != nil {
			return false, err
		}
		if err := s.waitForClaim(); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err == nil, err
		}
	}
	return false, nil
}

func (s *neighborSocket) waitForClaim() error {
	packet := make([]byte, 64)
	for {
		n, err := s.Read(packet)
		if err != nil || s.isClaim(packet[:n]) && !isLocalMAC(s.senderOf(packet[:n])) {
			return err
		}
	}
}

func (s *neighborSocket) isClaim(packet []byte) bool {
	hasAddrAt := func(offset int) bool { return bytes.HasPrefix(packet[min(offset, len(packet)):], s.addr.AsSlice()) }
	if s.addr.Is4() {
		return hasAddrAt(arpSenderOffset)
	}
	return hasAddrAt(ndpTargetOffset) && packet[0] == ndpAdvertisement
}

// senderOf returns the MAC address in a claim by ARP, to which Linux responds on every interface in the subnet.
func (s *neighborSocket) senderOf(claim []byte) net.HardwareAddr {
	if s.addr.Is6() {
		return nil
	}
	return claim[len(arpRequest):arpSenderOffset]
}

func isLocalMAC(mac net.HardwareAddr) bool {
	all, _ := net.Interfaces()
	hasMAC := func(i net.Interface) bool { return bytes.Equal(i.HardwareAddr, mac) }
	return mac != nil && slices.ContainsFunc(all, hasMAC)
}

func (s *neighborSocket) arpBroadcast() *unix.SockaddrLinklayer {
	return &unix.SockaddrLinklayer{
		Protocol: binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP)),
		Ifindex:  s.link.Index,
		Halen:    6,
		Addr:     [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff},
	}
}

func (s *neighborSocket) sendARP(sender netip.Addr) error {
	var unknownMAC [6]byte
	return s.send(s.arpBroadcast(),
		[]byte(arpRequest), s.link.HardwareAddr, sender.AsSlice(), unknownMAC[:], s.addr.AsSlice())
}

// sendNDP leaves the checksum to the kernel.
func (s *neighborSocket) sendNDP(group [16]byte, kind, flags, option byte) error {
	return s.send(&unix.SockaddrInet6{Addr: group, ZoneId: uint32(s.link.Index)},
		[]byte{kind, 0, 0, 0, flags, 0, 0, 0}, s.addr.AsSlice(), []byte{option, 1}, s.link.HardwareAddr)
}

func (s *neighborSocket) send(to unix.Sockaddr, fields ...[]byte) error {
	if err := unix.Sendto(s.fd, slices.Concat(fields...), 0, to); err != nil {
		return fmt.Errorf("sending on %s: %w", s.link.Name, err)
	}
	return nil
}
