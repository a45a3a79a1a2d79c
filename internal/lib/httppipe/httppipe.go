// Package httppipe reaches an HTTP server within the process, without a socket. Streams and upgrades work as usual.
package httppipe

import (
	"context"
	"net"
	"net/http"
)

// NewTransport returns a transport that takes every request to server, whatever its host.
func NewTransport(server *http.Server) *http.Transport {
	dial := func(context.Context, string, string) (net.Conn, error) {
		ours, theirs := net.Pipe()
		_ = server.Serve(&singleListener{Conn: theirs}) // returns at once, and goes on serving the pipe
		return ours, nil
	}

	return &http.Transport{DialContext: dial, DisableKeepAlives: true, DisableCompression: true}
}

// singleListener accepts one connection.
type singleListener struct {
	net.Conn
	accepted bool
}

func (l *singleListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}

	l.accepted = true
	return l.Conn, nil
}

func (l *singleListener) Addr() net.Addr { return l.LocalAddr() }
func (l *singleListener) Close() error   { return nil }
