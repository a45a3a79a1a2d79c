package proxy

import (
	"bufio"
	"context"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// directConn is an HTTP/1.1 connection to a task that the request's own goroutine writes and reads. [http.Transport]
// wakes two more goroutines for each request, which costs a third of the proxy's CPU time. Only requests that are safe
// to repeat use it.
type directConn struct {
	conn      net.Conn
	raw       syscall.RawConn
	limit     io.LimitedReader // of conn
	reader    *bufio.Reader    // of limit
	writer    *bufio.Writer
	idleTimer *time.Timer
}

func (b *backend) roundTripDirect(r *http.Request) (*http.Response, error) {
	if c := b.takeIdle(); c != nil {
		resp, err := b.send(c, r)
		if err == nil || r.Context().Err() != nil || b.suspect() || c.limit.N < maxResponseHeaderBytes {
			return resp, err
		}
		// The task closed the idle connection just as it was used.
	}

	c, err := b.dialDirect(r.Context())
	if err != nil {
		return nil, err
	}

	return b.send(c, r)
}

func (b *backend) dialDirect(ctx context.Context) (*directConn, error) {
	conn, err := b.dial(ctx)
	if err != nil {
		return nil, err
	}

	c := &directConn{conn: conn, limit: io.LimitedReader{R: conn}, writer: bufio.NewWriter(conn)}
	c.reader = bufio.NewReader(&c.limit)
	c.idleTimer = time.AfterFunc(math.MaxInt64, func() { b.expire(c) })

	c.raw, err = conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		c.close()
		return nil, err
	}

	setAckTimeout(conn, unreachableTimeout) // no upload can fill the task's window here
	return c, nil
}

// setAckTimeout makes the kernel abort a TCP connection whose peer accepts no data for d.
func setAckTimeout(conn net.Conn, d time.Duration) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}

	// These calls fail only on a closed connection.
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
		})
	}
}

// send sends r over c, which it closes on an error. Otherwise the response's body owns c.
func (b *backend) send(c *directConn, r *http.Request) (*http.Response, error) {
	stop := context.AfterFunc(r.Context(), c.close)
	resp, err := c.roundTrip(r)
	if err != nil {
		stop()
		c.close()
		if errors.Is(err, unix.ETIMEDOUT) || errors.Is(err, unix.EHOSTUNREACH) {
			b.failedAt.Store(new(time.Now()))
		}
		return nil, err
	}

	// The request cannot be repeated from here on, so a long response must outlast a few lost packets.
	long := resp.ContentLength < 0 || resp.ContentLength > copyBufferBytes
	if long {
		setAckTimeout(c.conn, stallTimeout)
	}

	reusable := !resp.Close
	resp.Body = &directBody{body: resp.Body, release: func(complete bool) {
		if long {
			setAckTimeout(c.conn, unreachableTimeout)
		}
		if !stop() || !complete || !reusable || !b.putIdle(c) {
			c.close()
		}
	}}
	return resp, nil
}

func (c *directConn) roundTrip(r *http.Request) (*http.Response, error) {
	c.limit.N = maxResponseHeaderBytes
	if err := r.Write(c.writer); err != nil {
		return nil, err
	}
	if err := c.writer.Flush(); err != nil {
		return nil, err
	}

	for { // skips informational responses
		resp, err := http.ReadResponse(c.reader, r)
		switch {
		case err != nil:
			return nil, err
		case resp.StatusCode == http.StatusSwitchingProtocols:
			return nil, errors.New("the task switched protocols unasked")
		case resp.StatusCode >= http.StatusOK:
			c.limit.N = math.MaxInt64
			return resp, nil
		}
	}
}

// isQuiet reports whether the connection is open and has nothing to read. Surplus bytes, such as a 408 before an idle
// timeout, would become the next client's response.
func (c *directConn) isQuiet() bool {
	quiet := false
	err := c.raw.Control(func(fd uintptr) {
		var b [1]byte
		_, err := unix.Read(int(fd), b[:]) // the socket does not block
		quiet = err == unix.EAGAIN
	})
	return err == nil && quiet && c.reader.Buffered() == 0
}

func (c *directConn) close() {
	c.idleTimer.Stop()
	c.conn.Close()
}

// takeIdle returns a usable idle connection, or nil.
func (b *backend) takeIdle() *directConn {
	for {
		c := b.popIdle()
		if c == nil || c.isQuiet() {
			return c
		}
		c.close()
	}
}

func (b *backend) popIdle() *directConn {
	b.mu.Lock()
	defer b.mu.Unlock()

	n := len(b.idle)
	if n == 0 {
		return nil
	}

	c := b.idle[n-1]
	b.idle = slices.Delete(b.idle, n-1, n)
	return c
}

// putIdle keeps c for reuse, and reports whether there was room.
func (b *backend) putIdle(c *directConn) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.closed || len(b.idle) == maxIdleConns {
		return false
	}

	b.idle = append(b.idle, c)
	c.idleTimer.Reset(backendIdleTimeout)
	return true
}

// expire closes c unless it is in use.
func (b *backend) expire(c *directConn) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if i := slices.Index(b.idle, c); i >= 0 {
		b.idle = slices.Delete(b.idle, i, i+1)
		c.close()
	}
}

// directBody is a response body that releases its connection at its end.
type directBody struct {
	body    io.Reader
	release func(complete bool)
	err     error // set once released
}

func (b *directBody) Read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}

	n, b.err = b.body.Read(p)
	if b.err != nil {
		b.release(b.err == io.EOF)
	}

	return n, b.err
}

func (b *directBody) Close() error {
	if b.err == nil {
		b.err = http.ErrBodyReadAfterClose
		b.release(b.body == http.NoBody)
	}
	return nil
}
