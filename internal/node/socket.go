package node

import (
	"bytes"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// headerReadTimeout is how long the output of an exec or attach waits for the client to read the response's header.
const headerReadTimeout = time.Second

// socketListener is the API's Unix socket. It accepts socketConns.
type socketListener struct{ *net.UnixListener }

func (l socketListener) Accept() (net.Conn, error) {
	c, err := l.AcceptUnix()
	if err != nil {
		return nil, err
	}
	return &socketConn{UnixConn: c}, nil
}

// socketConn keeps the header of an upgrade apart from the stream that follows it. docker-py reads the header through
// a buffer and the stream from the socket, so it loses whatever arrives together with the header (its issue 3332).
type socketConn struct {
	*net.UnixConn
	wroteUpgrade atomic.Bool // the last write was such a header
}

func (c *socketConn) Write(b []byte) (int, error) {
	if c.wroteUpgrade.Swap(bytes.HasPrefix(b, []byte("HTTP/1.1 101 "))) {
		c.awaitRead()
	}
	return c.UnixConn.Write(b)
}

// awaitRead polls, because the kernel has no event for an empty queue.
func (c *socketConn) awaitRead() {
	deadline := time.Now().Add(headerReadTimeout)
	for c.hasUnread() && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
}

// hasUnread reports whether the client has yet to read something that was written.
func (c *socketConn) hasUnread() bool {
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}

	var queued int
	query := func(fd uintptr) { queued, err = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ) }
	return raw.Control(query) == nil && err == nil && queued > 0
}
