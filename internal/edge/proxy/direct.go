package proxy

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// directConn is an HTTP/1.1 connection to a task that the request's own goroutine writes and reads. [http.Transport]
// wakes two more goroutines for each request, which costs a third of the proxy's CPU time. Only requests that are safe
// to repeat use it.
type directConn struct {
	conn      *socket
	limit     io.LimitedReader // of conn; N counts down from maxResponseHeaderBytes while a response's head is read
	reader    *bufio.Reader    // of limit
	writer    *bufio.Writer
	idleTimer *time.Timer
}

// roundTripDirect sends r over an idle connection. If the task turns out to have closed that, it sends r over another.
func (b *backend) roundTripDirect(r *http.Request) (*http.Response, error) {
	for c := b.takeIdle(); c != nil; c = b.takeIdle() {
		resp, err := b.send(c, r)

		// A failure is not the idle connection's fault if the client has left, the task is unreachable, or a response
		// has begun. The limit tells the last: it is full before each request, and every byte read lowers it.
		if err == nil || r.Context().Err() != nil || b.suspect() || c.limit.N < maxResponseHeaderBytes {
			return resp, err
		}
		if err != errStale {
			break // the task closed the idle connection just as it was used
		}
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

	s := newSocket(conn.(*net.TCPConn))
	c := &directConn{conn: s, limit: io.LimitedReader{R: s}, writer: bufio.NewWriter(s)}
	c.reader = bufio.NewReader(&c.limit)
	c.idleTimer = time.AfterFunc(math.MaxInt64, func() { b.expire(c) })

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
		setAckTimeout(c.conn.Conn, stallTimeout)
	}

	reusable := !resp.Close
	resp.Body = &directBody{conn: c, body: resp.Body, release: func(complete bool) {
		if long {
			setAckTimeout(c.conn.Conn, unreachableTimeout)
		}
		if !stop() || !complete || !reusable || !b.putIdle(c) {
			c.close()
		}
	}}
	return resp, nil
}

func (c *directConn) roundTrip(r *http.Request) (*http.Response, error) {
	c.limit.N = maxResponseHeaderBytes
	if err := c.writeAndWait(r); err != nil {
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

// errStale means that a request was not sent. Surplus bytes, such as a 408 before an idle timeout, would have become
// its response.
var errStale = errors.New("the task closed the connection or sent data before the request")

// writeAndWait sends r and waits until there is something to read.
//
// It writes inside the callback of a read. [syscall.RawConn]'s Read calls that at once, and again whenever the socket
// has become readable, until it returns true. The first call checks that the task has neither closed the connection
// nor sent anything, writes the request, and returns false to wait. The second finds sendErr nil and ends the wait.
//
// A write followed by a plain read would cost one more system call, the read that finds nothing yet. Waiting after the
// write without that read could miss a quick response, since Read forgets earlier signals of the poller as it begins.
func (c *directConn) writeAndWait(r *http.Request) error {
	sendErr := errStale
	waitErr := c.conn.raw.Read(func(fd uintptr) (done bool) {
		if sendErr == nil || c.reader.Buffered() > 0 || !isQuiet(fd) {
			return true
		}

		sendErr = writeHead(c.writer, r)
		return sendErr != nil
	})
	return cmp.Or(waitErr, sendErr)
}

var unfoldLines = strings.NewReplacer("\r", " ", "\n", " ")

// writeHead sends a request without a body. Unlike [http.Request.Write], it neither sorts the headers nor validates
// their names, which the servers and package labels have done.
func writeHead(w *bufio.Writer, r *http.Request) error {
	writeLine := func(parts ...string) {
		for _, part := range parts {
			_, _ = w.WriteString(unfoldLines.Replace(part)) // Flush returns the error
		}
		_, _ = w.WriteString("\r\n")
	}

	// HTTP/2 and 3 let a space into the query.
	writeLine(r.Method, " ", strings.ReplaceAll(r.URL.RequestURI(), " ", "%20"), " HTTP/1.1")
	writeLine("Host: ", cmp.Or(r.Host, r.URL.Host))
	for name, values := range r.Header {
		if name == "Host" || name == "Content-Length" || name == "Transfer-Encoding" {
			continue
		}
		for _, value := range values {
			writeLine(name, ": ", value)
		}
	}

	writeLine()
	return w.Flush()
}

func (c *directConn) close() {
	c.idleTimer.Stop()
	c.conn.Close()
}

// takeIdle returns the most recently used idle connection, or nil.
func (b *backend) takeIdle() *directConn {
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
	conn    *directConn
	body    io.Reader
	release func(complete bool)
	err     error // set once released
}

// isPausing reports whether the next read would wait for the task.
func (b *directBody) isPausing() bool {
	return b.err == nil && b.body != http.NoBody && b.conn.reader.Buffered() == 0 && b.conn.conn.isQuiet()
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
