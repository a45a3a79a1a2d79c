package multiplex

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/hashicorp/yamux"
)

// Dialer opens connections to a daemon. It logs in at the first, and again once that login has ended.
type Dialer struct {
	login   func(context.Context) (net.Conn, error)
	isOlder atomic.Bool // the other side does not multiplex

	turn    chan struct{} // guards session
	session *yamux.Session
}

// NewDialer returns a dialer whose login runs dial-stdio.
func NewDialer(login func(context.Context) (net.Conn, error)) *Dialer {
	return &Dialer{login: login, turn: make(chan struct{}, 1)}
}

// Dial returns a new connection, which has a CloseWrite method.
func (d *Dialer) Dial(ctx context.Context) (net.Conn, error) {
	if d.isOlder.Load() {
		return d.login(ctx)
	}

	select {
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	var ping []byte
	if d.session == nil || d.session.IsClosed() {
		conn, err := d.login(ctx)
		if err != nil {
			return nil, err
		}

		d.session, ping, err = negotiate(ctx, conn)
		if err != nil {
			_ = conn.Close() // err has what ssh said
			return nil, err
		}
		if d.session == nil {
			d.isOlder.Store(true)
			return conn, nil
		}
	}

	s, err := d.session.OpenStream()
	if err != nil {
		return nil, err
	}
	if len(ping) > 0 {
		return &firstStream{stream: stream{s}, answer: bytes.NewBuffer(ping), decided: make(chan struct{})}, nil
	}
	return stream{s}, nil
}

// SharesLogin reports whether more connections like conn cost no login.
func SharesLogin(conn net.Conn) bool {
	switch conn.(type) {
	case stream, *firstStream:
		return true
	}
	return false
}

// negotiate returns nil if conn leads straight to a daemon. It is then ready for the next request.
func negotiate(ctx context.Context, conn net.Conn) (_ *yamux.Session, ping []byte, _ error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	_, _ = io.WriteString(conn, requestLine+requestRest) // the read fails too, and knows why
	in := bufio.NewReader(conn)
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		return nil, nil, err
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil, nil, resp.Body.Close() // which reads it
	}

	ping, _ = hex.DecodeString(resp.Header.Get(headerPing)) // Serve has encoded it
	session, err := yamux.Client(pipes{in, conn}, newConfig())
	return session, ping, err
}

// stream is the client's end of a connection.
type stream struct{ net.Conn }

func (s stream) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if _, err := fmt.Fprintf(s.Conn, "%x\r\n%s\r\n", len(p), p); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (s stream) CloseWrite() error {
	_, err := io.WriteString(s.Conn, lastChunk)
	return err
}

func (s stream) Close() error {
	_ = s.SetReadDeadline(time.Now()) // it never fails
	return s.Conn.Close()
}
