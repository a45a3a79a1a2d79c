package httpapi

import (
	"bufio"
	"fmt"
	"net"
	"net/http"

	"golang.org/x/net/websocket"

	"shoal.dev/shoal/internal/engine"
)

// attachWebSocket attaches to a container over a WebSocket, for browsers. As in Docker, stdout and stderr share one
// stream.
func (a *api) attachWebSocket(c *call) error {
	stdin, stdout, stderr := true, true, true
	if c.versionAtLeast(42) {
		stdin, stdout, stderr = c.queryBool("stdin"), c.queryBool("stdout"), c.queryBool("stderr")
	}

	if _, err := a.Containers.Inspect(c.Context(), c.pathParam); err != nil {
		return err
	}

	done := make(chan struct{})
	defer close(done)
	return a.Containers.Attach(c.Context(), c.pathParam, engine.AttachOptions{
		Stdin:      stdin,
		Stdout:     stdout,
		Stderr:     stderr,
		Logs:       c.queryBool("logs"),
		Stream:     c.queryBool("stream"),
		DetachKeys: c.query.Get("detachKeys"),
		Open: func() (engine.Streams, error) {
			conn, err := c.acceptWebSocket(done)
			return engine.Streams{Stdin: conn, Stdout: conn, Stderr: conn}, err
		},
	})
}

// acceptWebSocket performs the handshake. The connection stays open until done is closed.
func (c *call) acceptWebSocket(done <-chan struct{}) (*websocket.Conn, error) {
	conns := make(chan *websocket.Conn, 1)
	serverDone := make(chan struct{})
	srv := websocket.Server{Handler: func(conn *websocket.Conn) { // returning closes conn
		if c.versionAtLeast(28) {
			conn.PayloadType = websocket.BinaryFrame
		}

		conns <- conn
		<-done
	}}

	c.w.status = http.StatusSwitchingProtocols // the handshake writes the actual status
	go func() {
		defer close(serverDone)
		srv.ServeHTTP(HijackableWriter{c.w.ResponseWriter}, c.Request)
	}()

	select {
	case conn := <-conns:
		return conn, nil
	case <-serverDone:
		return nil, fmt.Errorf("websocket handshake failed")
	}
}

// HijackableWriter implements http.Hijacker for a ResponseWriter that may be wrapped by middleware.
type HijackableWriter struct{ http.ResponseWriter }

// Hijack implements http.Hijacker.
func (w HijackableWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(w.ResponseWriter).Hijack()
}
