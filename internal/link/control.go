package link

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

// The first stream of a link carries frames of 5 bytes both ways: a kind and a number.
const (
	frameSize = 5

	frameKeepAlive   = 1 // nothing, so that there is something to hear
	frameStopSending = 2 // the sender reads no more from the stream with this number
	frameDeadTimeout = 3 // the sender closes the link after so many milliseconds of silence
)

// controlStream writes the frames of a link.
type controlStream struct {
	stream *yamux.Stream
	wake   chan struct{} // capacity 1

	mu           sync.Mutex
	pendingStops []uint32
	keepAlive    time.Duration // how often the other end wants to hear us
}

func newControlStream(s *yamux.Stream) *controlStream {
	return &controlStream{stream: s, wake: make(chan struct{}, 1), keepAlive: keepAliveInterval}
}

// queueStop says, soon, that the stream is not read any more. It does not wait.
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

// setPeerTimeout takes in how long the other end bears silence.
func (c *controlStream) setPeerTimeout(timeout time.Duration) {
	c.mu.Lock()
	c.keepAlive = max(min(keepAliveInterval, timeout/4), time.Millisecond)
	c.mu.Unlock()
	c.notify()
}

// takePending returns what there is to send, and how long to wait for more.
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

// writeLoop sends until done is closed or the link breaks, which others notice.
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

// readLoop handles what the other end sends until the link breaks.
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
