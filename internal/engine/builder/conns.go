package builder

import (
	"context"
	"net"
	"sync"
)

// connListener is a net.Listener that is fed existing connections.
type conns struct {
	next   chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newConns() *conns { return &conns{next: make(chan net.Conn), closed: make(chan struct{})} }

// Accept implements net.Listener.
func (c *conns) Accept() (net.Conn, error) {
	select {
	case conn := <-c.next:
		return conn, nil
	case <-c.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (c *conns) Close() error {
	c.once.Do(func() { close(c.closed) })
	return nil
}

// Addr implements net.Listener.
func (c *conns) Addr() net.Addr { return &net.UnixAddr{Name: "buildkit", Net: "unix"} }

// dial opens an in-process connection to the listener.
func (c *conns) dial() (net.Conn, error) {
	ours, theirs := net.Pipe()
	select {
	case c.next <- theirs:
		return ours, nil
	case <-c.closed:
		return nil, net.ErrClosed
	}
}

// serve hands conn to Accept and waits until it is closed or ctx is done.
func (c *conns) serve(ctx context.Context, conn net.Conn) error {
	watched := &watched{Conn: conn, done: make(chan struct{})}
	select {
	case c.next <- watched:
	case <-c.closed:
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
type watched struct {
	net.Conn
	once sync.Once
	done chan struct{}
}

func (w *watched) Close() error {
	w.once.Do(func() { close(w.done) })
	return w.Conn.Close()
}

// cancelOnErrorConn calls cancel when a read fails.
type ending struct {
	net.Conn
	end context.CancelFunc
}

func (e *ending) Read(b []byte) (int, error) {
	n, err := e.Conn.Read(b)
	if err != nil {
		e.end()
	}
	return n, err
}
