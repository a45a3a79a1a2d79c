package link

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

// A link's first stream carries control frames in both directions. Each has a one-byte kind and a 32-bit argument.
const (
	frameSize = 5

	frameKeepAlive   = 1 // no argument
	frameStopSending = 2 // the sender has stopped reading the stream with this ID
	frameDeadTimeout = 3 // the sender closes the link after this many milliseconds of silence
)

// controlStream reads and writes a link's control frames.
type controlStream struct {
	stream *yamux.Stream
	wake   chan struct{} // capacity 1

	mu           sync.Mutex
	pendingStops []uint32      // stream IDs
	keepAlive    time.Duration // interval between keep-alives
}

func newControlStream(s *yamux.Stream) *controlStream {
	return &controlStream{stream: s, wake: make(chan struct{}, 1), keepAlive: keepAliveInterval}
}

// queueStop asks the peer to stop sending on a stream. It does not block.
func (c *controlStream) queueStop(id uint32) {
	c.mu.Lock()
	c.pendingStops = append(c.pendingStops, id)
	c.mu.Unlock()
	c.notify()
}

func (c *controlStream) notify() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// setPeerTimeout adapts the keep-alive interval to how long the peer tolerates silence.
func (c *controlStream) setPeerTimeout(timeout time.Duration) {
	c.mu.Lock()
	c.keepAlive = max(min(keepAliveInterval, timeout/4), time.Millisecond)
	c.mu.Unlock()
	c.notify()
}

// takePending returns the queued frames and the current keep-alive interval.
func (c *controlStream) takePending() ([]byte, time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()

	var out []byte
	for _, id := range c.pendingStops {
		out = appendFrame(out, frameStopSending, id)
	}

	c.pendingStops = nil
	return out, c.keepAlive
}

// writeLoop sends frames until done is closed or a write fails. [Link.watchLiveness] reports the failure.
func (c *controlStream) writeLoop(done <-chan struct{}, deadTimeout time.Duration) {
	out := appendFrame(nil, frameDeadTimeout, uint32(max(1, deadTimeout.Milliseconds())))
	timer := time.NewTimer(keepAliveInterval)
	defer timer.Stop()

	for {
		if len(out) > 0 {
			if _, err := c.stream.Write(out); err != nil {
				return
			}
		}

		var wait time.Duration
		out, wait = c.takePending()
		if len(out) > 0 {
			continue
		}

		timer.Reset(wait)
		select {
		case <-timer.C:
			out = appendFrame(nil, frameKeepAlive, 0)
		case <-c.wake:
		case <-done:
			return
		}
	}
}

// readLoop handles the peer's frames until the link breaks.
func (c *controlStream) readLoop(onStop func(id uint32)) error {
	var f [frameSize]byte
	for {
		if _, err := io.ReadFull(c.stream, f[:]); err != nil {
			return err
		}

		n := binary.BigEndian.Uint32(f[1:])
		switch f[0] {
		case frameKeepAlive:
		case frameStopSending:
			onStop(n)
		case frameDeadTimeout:
			c.setPeerTimeout(time.Duration(n) * time.Millisecond)
		default:
			return fmt.Errorf("unknown control frame %d", f[0])
		}
	}
}

func appendFrame(b []byte, kind byte, n uint32) []byte {
	return binary.BigEndian.AppendUint32(append(b, kind), n)
}
