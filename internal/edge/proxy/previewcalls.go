package proxy

import (
	"net"
	"sync"
)

// ServePreview takes over a connection that a task of a preview has made to the preview's own address. Its requests
// reach only the routes of that stack, and need no login. It closes the connection if the proxy is too busy.
func (p *Proxy) ServePreview(conn net.Conn, stack string, hasTLS bool) {
	l := p.plainCalls
	if hasTLS {
		l = p.secureCalls
	}

	select {
	case l.conns <- previewConn{conn, stack}:
	default:
		conn.Close()
	}
}

// previewBacklog is how many such connections may wait to be accepted.
const previewBacklog = 128

// previewConn is a connection from a task of a preview.
type previewConn struct {
	net.Conn
	stack string
}

// RemoteAddr is always the loopback address, also for the Unix socket of a call from another node.
func (previewConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

// previewListener hands the connections of [Proxy.ServePreview] to the server.
type previewListener struct {
	conns     chan net.Conn
	closed    chan struct{}
	closeOnce sync.Once
}

func newPreviewListener() *previewListener {
	return &previewListener{conns: make(chan net.Conn, previewBacklog), closed: make(chan struct{})}
}

func (l *previewListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *previewListener) Close() error {
	l.closeOnce.Do(func() { close(l.closed) })
	return nil
}

func (*previewListener) Addr() net.Addr { return &net.TCPAddr{} }
