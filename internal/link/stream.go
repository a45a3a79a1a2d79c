package link

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/yamux"
)

// stream gives a yamux stream the semantics of a TCP connection, which net/http and hijackers rely on. CloseWrite
// closes one direction and leaves the other open indefinitely; that is all yamux offers. Close closes both, unblocks
// reads and writes, and makes the peer's writes fail instead of hanging on a full window.
type stream struct {
	*yamux.Stream
	link *Link
	// release frees an accepted stream's listener slot. It is nil for a stream opened locally.
	release func()

	sawEOF  atomic.Bool // the peer has finished sending
	stopped atomic.Bool // the peer has stopped reading
	closed  atomic.Bool
	once    sync.Once
}

var _ net.Conn = (*stream)(nil)

// pastDeadline interrupts blocked I/O when it is set as a deadline.
var pastDeadline = time.Unix(1, 0)

// Read returns io.EOF only if the peer closed its side of the stream.
func (s *stream) Read(p []byte) (int, error) {
	if s.closed.Load() {
		return 0, net.ErrClosed
	}

	n, err := s.Stream.Read(p)
	switch {
	case s.closed.Load():
		// This may be the peer's reaction to the close, such as the empty 200 of a handler that gave up.
		return 0, net.ErrClosed
	case err == nil:
		return n, nil
	case err == io.EOF && s.link.mux.IsClosed():
		// yamux also returns io.EOF when the connection breaks, which must not pass for a clean close.
		return n, s.link.brokenError()
	case err == io.EOF:
		s.sawEOF.Store(true)
		return n, io.EOF
	}

	return n, s.translateError(err)
}

// Write sends p in chunks of at most maxWriteSize.
func (s *stream) Write(p []byte) (n int, err error) {
	for {
		part := p[n:min(len(p), n+maxWriteSize)]
		if s.closed.Load() {
			return n, net.ErrClosed
		}
		if s.stopped.Load() {
			return n, syscall.EPIPE
		}

		k, err := s.Stream.Write(part)
		n += k
		if err != nil {
			return n, s.translateError(err)
		}
		if n == len(p) {
			return n, nil
		}
	}
}

// translateError maps a yamux error to the one that a TCP connection would return.
func (s *stream) translateError(err error) error {
	switch {
	case s.closed.Load():
		return net.ErrClosed
	case s.link.mux.IsClosed():
		return s.link.brokenError()
	case s.stopped.Load():
		return syscall.EPIPE
	case errors.Is(err, yamux.ErrTimeout):
		return os.ErrDeadlineExceeded
	case errors.Is(err, yamux.ErrConnectionReset):
		return syscall.ECONNRESET
	case errors.Is(err, yamux.ErrStreamClosed):
		return net.ErrClosed
	}

	return err
}

// CloseWrite closes the sending direction.
func (s *stream) CloseWrite() error { return s.Stream.Close() }

// Close closes both directions. Data already written is still delivered.
func (s *stream) Close() error {
	s.once.Do(func() {
		s.closed.Store(true)
		_ = s.Stream.Close() // fails only if the link is closed
		_ = s.Stream.SetDeadline(pastDeadline)
		if !s.sawEOF.Load() {
			s.link.control.queueStop(s.StreamID())
		}

		s.link.removeStream(s)
		if s.release != nil {
			s.release()
		}
	})

	return nil
}

// stopWriting makes writes fail, because the peer has stopped reading.
func (s *stream) stopWriting() {
	s.stopped.Store(true)
	_ = s.Stream.SetWriteDeadline(pastDeadline)
	// Closing our direction lets yamux release the stream. Data already received can still be read.
	_ = s.Stream.Close()
}

// SetDeadline sets both deadlines. On a closed stream or link they stay in the past.
func (s *stream) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

func (s *stream) SetReadDeadline(t time.Time) error {
	if err := s.Stream.SetReadDeadline(t); err != nil {
		return err
	}
	if s.closed.Load() || s.link.mux.IsClosed() {
		return s.Stream.SetReadDeadline(pastDeadline)
	}
	return nil
}

func (s *stream) SetWriteDeadline(t time.Time) error {
	if err := s.Stream.SetWriteDeadline(t); err != nil {
		return err
	}
	if s.closed.Load() || s.stopped.Load() || s.link.mux.IsClosed() {
		return s.Stream.SetWriteDeadline(pastDeadline)
	}
	return nil
}

// brokenError returns the error for I/O on a stream whose link has closed.
func (l *Link) brokenError() error {
	return fmt.Errorf("the link to node %s at %s broke: %w", l.peer.NodeID, l.conn.RemoteAddr(), io.ErrUnexpectedEOF)
}
