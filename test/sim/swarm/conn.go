package swarm

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// stream is one direction of a connection.
type stream struct {
	fabric *fabric
	path   path
	id     uint64
	wake   chan struct{} // capacity 1; wakes the reader

	mu          sync.Mutex
	ready       []byte // delivered but not yet read
	queue       []segment
	sent        uint64
	lastSent    time.Time // when the last segment was sent
	lastArrival time.Time // when it arrives, at the earliest
	fin         bool      // EOF follows the queue
}

// deliver moves the segments that have arrived to s.ready. Segments sent at the same instant arrive together: yamux
// holds a lock while it reads a frame, so a partial frame would stop the bubble's clock.
func (s *stream) deliver(now time.Time) {
	n := 0
	for n < len(s.queue) && !s.queue[n].at.After(now) {
		s.ready = append(s.ready, s.queue[n].data...)
		n++
	}
	s.queue = s.queue[n:]
}

type segment struct {
	data []byte
	at   time.Time // when it arrives, if the path is open then
	sent time.Time
}

func newStream(f *fabric, p path, id uint64) *stream {
	return &stream{
		fabric: f,
		path:   p,
		id:     id,
		wake:   make(chan struct{}, 1),
	}
}

func (s *stream) wakeReader() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *stream) push(p []byte, fin bool) {
	s.mu.Lock()
	s.sent++
	lag := s.fabric.latency(s.path, s.id, s.sent)
	now := time.Now()
	if !now.Equal(s.lastSent) {
		s.lastArrival = later(s.lastArrival, now.Add(lag))
		s.lastSent = now
	}

	if !s.fin {
		s.queue = append(s.queue, segment{append([]byte(nil), p...), s.lastArrival, now})
		s.fin = fin
	}
	s.mu.Unlock()

	s.wakeReader()
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}

	return b
}

// conn is one end of a connection. Writes never block, because the receive buffer is unbounded.
type conn struct {
	fabric        *fabric
	proc          *process
	in, out       *stream
	peer          *conn
	local, remote tcpAddr

	mu                          sync.Mutex
	err                         error // set once the connection is closed or broken
	readDeadline, writeDeadline time.Time
}

func (c *conn) fail(err error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	c.mu.Unlock()
	c.in.wakeReader()
}

func (c *conn) state() (read, write time.Time, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.readDeadline, c.writeDeadline, c.err
}

func (c *conn) Read(p []byte) (int, error) {
	for {
		deadline, _, err := c.state()
		now := time.Now()
		switch {
		case err != nil:
			return 0, c.opError("read", err)
		case !deadline.IsZero() && !deadline.After(now):
			return 0, c.opError("read", os.ErrDeadlineExceeded)
		}

		until := deadline
		open := c.fabric.isOpen(c.in.path)
		s := c.in
		s.mu.Lock()
		if open {
			s.deliver(now)
		}

		if len(s.ready) > 0 {
			n := copy(p, s.ready)
			s.ready = s.ready[n:]
			s.mu.Unlock()
			return n, nil
		}

		if s.fin && len(s.queue) == 0 {
			s.mu.Unlock()
			return 0, io.EOF
		}

		if open && len(s.queue) > 0 && (until.IsZero() || s.queue[0].at.Before(until)) {
			until = s.queue[0].at
		}
		s.mu.Unlock()

		var timer *time.Timer
		var expired <-chan time.Time
		if !until.IsZero() {
			timer = time.NewTimer(until.Sub(now))
			expired = timer.C
		}

		select {
		case <-s.wake:
		case <-expired:
		}

		if timer != nil {
			timer.Stop()
		}
	}
}

func (c *conn) Write(p []byte) (int, error) {
	_, deadline, err := c.state()
	switch {
	case err != nil:
		return 0, c.opError("write", err)
	case !deadline.IsZero() && !deadline.After(time.Now()):
		return 0, c.opError("write", os.ErrDeadlineExceeded)
	}

	c.out.push(p, false)
	return len(p), nil
}

// checkLiveness resets the connection if the peer is gone, and times it out if data stays unacknowledged.
func (c *conn) checkLiveness() {
	if _, _, err := c.state(); err != nil {
		c.fabric.mu.Lock()
		delete(c.fabric.conns, c)
		c.fabric.mu.Unlock()
		return
	}

	back := path{c.out.path.to, c.out.path.from}
	open := c.fabric.isOpen(c.out.path) && c.fabric.isOpen(back)
	_, _, otherErr := c.peer.state()
	switch {
	case open && otherErr != nil && !errors.Is(otherErr, errFin):
		c.fail(syscall.ECONNRESET)
	case !open:
		c.out.mu.Lock()
		stuck := len(c.out.queue) > 0 && time.Since(c.out.queue[0].sent) > ackTimeout
		c.out.mu.Unlock()
		if stuck {
			c.fail(syscall.ETIMEDOUT)
		}
	}
}

var errFin = fmt.Errorf("closed by this end: %w", net.ErrClosed)

func (c *conn) Close() error {
	if _, _, err := c.state(); err == nil {
		c.out.push(nil, true)
	}
	c.fail(errFin)
	return nil
}

func (c *conn) opError(op string, err error) error {
	return &net.OpError{
		Op:   op,
		Net:  "tcp",
		Addr: c.remote,
		Err:  err,
	}
}

func (c *conn) LocalAddr() net.Addr { return c.local }

func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	c.readDeadline = t
	c.mu.Unlock()
	c.in.wakeReader()
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.writeDeadline = t
	return nil
}
