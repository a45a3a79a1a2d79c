// Package tunnel carries many TCP connections over one connection, from a [Client] to the one target of [Serve].
//
// Each connection is a yamux stream. The server dials, and begins with a frame that holds a status byte and the text of
// an error. Then both sides send data in frames: two bytes of length, and that many bytes. An empty frame passes on a
// half-close. The end of the stream means that the connection is over; without an empty frame before it, it is reset.
// yamux alone could not tell these apart, nor either from the loss of the tunnel.
package tunnel

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/yamux"
)

const (
	// maxConnections bounds a tunnel's connections, each of which may hold a window of data in memory.
	maxConnections = 512
	windowSize     = 512 << 10
	// dialTimeout bounds the server's dial. The client waits twice as long for its result.
	dialTimeout = 10 * time.Second
	// silenceTimeout is how long the other side may take to accept a write or answer a ping.
	silenceTimeout = 30 * time.Second
)

// The status of a dial.
const (
	statusConnected byte = iota
	statusFailed
	statusGone
)

// ErrGone means that the tunnel will carry no further connection: it is broken, or its dial function has said so.
var ErrGone = errors.New("the tunnel's target is gone")

// Conn is a connection that can be half-closed, such as a [net.TCPConn].
type Conn interface {
	io.ReadWriteCloser
	CloseWrite() error
	SetLinger(seconds int) error
}

func sessionConfig() *yamux.Config {
	c := yamux.DefaultConfig()
	c.AcceptBacklog = maxConnections
	c.MaxStreamWindowSize = windowSize
	c.ConnectionWriteTimeout = silenceTimeout
	c.LogOutput = io.Discard
	return c
}

// Serve connects each connection of the client at the other end of conn to one from dial. It returns when the client
// has left or ctx is done, and closes conn.
func Serve(ctx context.Context, conn io.ReadWriteCloser, dial func(context.Context) (Conn, error)) {
	session, _ := yamux.Server(conn, sessionConfig()) // fails only for an invalid configuration
	var streams sync.WaitGroup
	defer streams.Wait()
	defer session.Close()

	slots := make(chan struct{}, maxConnections)
	for {
		stream, err := session.AcceptStreamWithContext(ctx)
		if err != nil {
			return
		}

		select {
		case slots <- struct{}{}:
			streams.Go(func() {
				serveStream(ctx, stream, dial)
				<-slots
			})
		default:
			refuse(stream, fmt.Errorf("%d connections are open, and no more may be", maxConnections))
		}
	}
}

func serveStream(ctx context.Context, stream *yamux.Stream, dial func(context.Context) (Conn, error)) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	target, err := dial(ctx)
	cancel()
	if err != nil {
		refuse(stream, err)
		return
	}

	_ = writeFrame(stream, []byte{statusConnected}) // relay notices a broken stream
	relay(stream, target)
}

func refuse(stream net.Conn, reason error) {
	status := statusFailed
	if errors.Is(reason, ErrGone) {
		status = statusGone
	}

	_ = writeFrame(stream, fmt.Appendf([]byte{status}, "%.1000s", reason)) // fails only if the client is gone
	stream.Close()
}

// Client is the end of a tunnel at which connections begin. It is safe for concurrent use.
type Client struct {
	session *yamux.Session
}

// NewClient returns the client of a tunnel over conn, which it closes in the end.
func NewClient(conn io.ReadWriteCloser) *Client {
	session, _ := yamux.Client(conn, sessionConfig()) // fails only for an invalid configuration
	return &Client{session}
}

// Close closes the tunnel, and resets its connections.
func (c *Client) Close() error { return c.session.Close() }

// Forward connects local to the tunnel's target, and closes it when that connection is over. After an error, which is
// the server's or [ErrGone], local is untouched.
func (c *Client) Forward(local Conn) error {
	stream, err := c.session.OpenStream()
	if err != nil {
		return ErrGone
	}
	defer stream.Close()

	_ = stream.SetReadDeadline(time.Now().Add(2 * dialTimeout)) // never fails
	status, err := readFrame(stream, make([]byte, maxFrameSize))
	_ = stream.SetReadDeadline(time.Time{})
	switch {
	case err != nil || len(status) == 0 || status[0] == statusGone:
		return ErrGone
	case status[0] != statusConnected:
		return errors.New(string(status[1:]))
	}

	relay(stream, local)
	return nil
}
