package link

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// trackedConn is a connection that records when it last received data, and its first read error.
type trackedConn struct {
	net.Conn
	createdAt time.Time
	lastRead  atomic.Int64 // nanoseconds since createdAt
	readErr   atomic.Pointer[error]
}

// newTrackedConn wraps c. It has the kernel close a TCP connection whose data goes unacknowledged for deadTimeout.
func newTrackedConn(c net.Conn, deadTimeout time.Duration) *trackedConn {
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.SetKeepAliveConfig(net.KeepAliveConfig{
			Enable:   true,
			Idle:     deadTimeout,
			Interval: deadTimeout,
			Count:    2,
		})

		if rc, err := t.SyscallConn(); err == nil {
			_ = rc.Control(func(fd uintptr) {
				millis := int(deadTimeout.Milliseconds())
				_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, millis)
			})
		}
	}

	return &trackedConn{Conn: c, createdAt: time.Now()}
}

func (c *trackedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.lastRead.Store(int64(time.Since(c.createdAt)))
	}
	if err != nil {
		c.readErr.CompareAndSwap(nil, &err)
	}
	return n, err
}

// closeReason explains why yamux closed its session on this connection.
func (c *trackedConn) closeReason() error {
	switch err := c.readErr.Load(); {
	case err == nil:
		return errors.New("the other end broke the protocol, or data sent to it was lost")
	case errors.Is(*err, io.EOF):
		return errors.New("the other end closed it")
	default:
		return fmt.Errorf("the connection broke: %w", *err)
	}
}

// silence returns the time since the peer last sent data. If that seems to reach limit, it asks the kernel, which
// may hold data that a starved process has not read yet.
func (c *trackedConn) silence(limit time.Duration) time.Duration {
	idle := time.Since(c.createdAt) - time.Duration(c.lastRead.Load())
	if idle < limit {
		return idle
	}

	if info := c.kernelState(); info != nil {
		return min(idle, time.Duration(info.Last_data_recv)*time.Millisecond)
	}
	return idle
}

// kernelState returns what the kernel knows of the connection, or nil if that is closed or not TCP.
func (c *trackedConn) kernelState() (state *unix.TCPInfo) {
	t, ok := c.Conn.(*net.TCPConn)
	if !ok {
		return nil
	}

	if rc, err := t.SyscallConn(); err == nil {
		_ = rc.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				state = info
			}
		})
	}

	return state
}

// muxConn is the connection under yamux. yamux writes a frame's header and body separately; muxConn coalesces small
// frames, which saves a TLS record and a system call. Close skips TLS's close_notify, which blocks if the peer is not
// reading.
type muxConn struct {
	*tls.Conn
	raw       *trackedConn
	keepAlive *keepAliveTimer
	onClose   func()
	// buf holds a frame header that awaits its body while headerPending is set.
	buf           []byte
	headerPending bool
}

const (
	muxHeaderSize     = 12      // version (1), type (1), flags (2), stream (4), length (4)
	maxCoalescedBytes = 4 << 10 // the largest body that is copied
)

// Write holds back a data frame's header until its body arrives. yamux calls it from one goroutine.
func (m *muxConn) Write(p []byte) (int, error) {
	m.keepAlive.restart()

	if !m.headerPending {
		if len(p) == muxHeaderSize && p[1] == 0 && binary.BigEndian.Uint32(p[8:]) > 0 { // data: a body follows
			m.buf = append(m.buf[:0], p...)
			m.headerPending = true
			return len(p), nil
		}

		return m.Conn.Write(p)
	}

	m.headerPending = false
	if len(p) <= maxCoalescedBytes {
		m.buf = append(m.buf, p...)
		p = nil
	}

	n := len(m.buf) - muxHeaderSize
	if _, err := m.Conn.Write(m.buf); err != nil || p == nil {
		return n, err
	}

	return m.Conn.Write(p)
}

func (m *muxConn) Close() error {
	m.onClose()
	return m.raw.Close()
}
