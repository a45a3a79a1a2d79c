package process

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
)

// sockets holds what one edge hands to the next.
type sockets struct {
	control net.Listener
	plain   net.Listener
	secure  net.Listener
	quic    net.PacketConn
}

const socketCount = 4

// openSockets opens new sockets. After an error the process must exit, which closes them.
func openSockets(o Options) (*sockets, error) {
	var s sockets
	var plainErr, secureErr, quicErr error
	s.plain, plainErr = net.Listen("tcp", o.HTTPAddr)
	s.secure, secureErr = net.Listen("tcp", o.HTTPSAddr)
	s.quic, quicErr = net.ListenPacket("udp", o.HTTPSAddr)

	err := cmp.Or(plainErr, secureErr, quicErr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%w: stop the program that holds the port, which 'ss -ltup' names", err)
	}
	if err != nil {
		return nil, err
	}

	growBuffers(s.quic.(*net.UDPConn))

	if err := os.Remove(o.Control); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}

	syscall.Umask(0o077)
	control, err := net.ListenUnix("unix", &net.UnixAddr{Name: o.Control})
	if err != nil {
		return nil, err
	}

	control.SetUnlinkOnClose(false)
	s.control = control
	return &s, nil
}

// udpBufferBytes is the size that quic-go wants. Only root may exceed the host's default limit.
const udpBufferBytes = 7 << 20

// growBuffers enlarges a socket's buffers if it can. Smaller ones only lower the throughput.
func growBuffers(conn *net.UDPConn) {
	if fd, err := descriptorOf(conn); err == nil {
		_ = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_RCVBUFFORCE, udpBufferBytes)
		_ = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_SNDBUFFORCE, udpBufferBytes)
	}
}

// descriptorOf returns a socket's descriptor, which is valid until the socket is closed. Going through [os.File.Fd]
// would make the socket blocking, in every process that shares it.
func descriptorOf(socket any) (int, error) {
	raw, err := socket.(syscall.Conn).SyscallConn()
	if err != nil {
		return 0, err
	}

	var descriptor int
	err = raw.Control(func(fd uintptr) { descriptor = int(fd) })
	return descriptor, err
}

// claimControl makes the kernel name this process as the peer of an inherited control socket.
func (s *sockets) claimControl() {
	if fd, err := descriptorOf(s.control); err == nil {
		_ = syscall.Listen(fd, syscall.SOMAXCONN) // it is listening already
	}
}

func (s *sockets) send(conn *net.UnixConn) error {
	var fds []int
	for _, socket := range [socketCount]any{s.control, s.plain, s.secure, s.quic} {
		fd, err := descriptorOf(socket)
		if err != nil {
			return err
		}
		fds = append(fds, fd)
	}

	_, _, err := conn.WriteMsgUnix([]byte{0}, syscall.UnixRights(fds...), nil)
	return err
}

// requestSockets obtains the sockets of the edge at the other end of conn.
func requestSockets(conn *net.UnixConn) (*sockets, error) {
	if err := writeMessage(conn, request{Op: opSockets}); err != nil {
		return nil, err
	}

	oob := make([]byte, syscall.CmsgSpace(4*socketCount))
	_, n, _, _, err := conn.ReadMsgUnix(make([]byte, 1), oob)
	if err != nil {
		return nil, err
	}

	var fds []int
	messages, err := syscall.ParseSocketControlMessage(oob[:n])
	if len(messages) == 1 {
		fds, err = syscall.ParseUnixRights(&messages[0])
	}
	if len(fds) != socketCount {
		return nil, errors.Join(fmt.Errorf("the running edge sent %d sockets, not %d", len(fds), socketCount), err)
	}

	var files [socketCount]*os.File
	for i, fd := range fds {
		files[i] = os.NewFile(uintptr(fd), "inherited socket")
		defer files[i].Close()
	}

	var s sockets
	var errs [socketCount]error
	s.control, errs[0] = net.FileListener(files[0])
	s.plain, errs[1] = net.FileListener(files[1])
	s.secure, errs[2] = net.FileListener(files[2])
	s.quic, errs[3] = net.FilePacketConn(files[3])
	return &s, errors.Join(errs[:]...)
}
