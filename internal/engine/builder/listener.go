package builder

import (
	"context"
	"net"
	"sync"
)

// connListener is a net.Listener that is fed existing connections.
type connListener struct {
	next   chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newConnListener() *connListener {
	return &connListener{next: make(chan net.Conn), closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *connListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.next:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *connListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *connListener) Addr() net.Addr { return &net.UnixAddr{Name: "buildkit", Net: "unix"} }

// dial opens an in-process connection to the listener.
func (l *connListener) dial() (net.Conn, error) {
	ours, theirs := net.Pipe()
	select {
	case l.next <- theirs:
		return ours, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// serve hands conn to Accept and waits until it is closed or ctx is done.
func (l *connListener) serve(ctx context.Context, conn net.Conn) error {
	watched := &closeNotifyConn{Conn: conn, done: make(chan struct{})}
	select {
	case l.next <- watched:
	case <-l.closed:
		return net.ErrClosed
	}

	select {
	case <-watched.done:
		return nil
	case <-ctx.Done():
		return conn.Close()
	}
}

// closeNotifyConn closes done when it is closed.
type closeNotifyConn struct {
	net.Conn
	once sync.Once
	done chan struct{}
}

func (c *closeNotifyConn) Close() error {
	c.once.Do(func() { close(c.done) })
	return c.Conn.Close()
}

// cancelOnErrorConn calls cancel when a read fails.
type cancelOnErrorConn struct {
	net.Conn
	cancel context.CancelFunc
}

func (c *cancelOnErrorConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		c.cancel()
	}
	return n, err
}
