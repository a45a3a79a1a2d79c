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
func (a *api) attachSocket(c *call) error {
	stdin, stdout, stderr := true, true, true
	if c.since(42) {
		stdin, stdout, stderr = c.flag("stdin"), c.flag("stdout"), c.flag("stderr")
	}

	if _, err := a.Containers.Inspect(c.Context(), c.value); err != nil {
		return err
	}

	ended := make(chan struct{})
	defer close(ended)
	return a.Containers.Attach(c.Context(), c.value, engine.AttachOptions{
		Stdin:      stdin,
		Stdout:     stdout,
		Stderr:     stderr,
		Logs:       c.flag("logs"),
		Stream:     c.flag("stream"),
		DetachKeys: c.query.Get("detachKeys"),
		Open: func() (engine.Streams, error) {
			conn, err := c.websocket(ended)
			return engine.Streams{Stdin: conn, Stdout: conn, Stderr: conn}, err
		},
	})
}

// acceptWebSocket performs the handshake. The connection stays open until done is closed.
func (c *call) websocket(ended <-chan struct{}) (*websocket.Conn, error) {
	conns := make(chan *websocket.Conn, 1)
	over := make(chan struct{})
	srv := websocket.Server{Handler: func(conn *websocket.Conn) { // returning closes conn
		if c.since(28) {
			conn.PayloadType = websocket.BinaryFrame
		}

		conns <- conn
		<-ended
	}}

	c.w.status = http.StatusSwitchingProtocols // the handshake writes the actual status
	go func() {
		defer close(over)
		srv.ServeHTTP(taken{c.w.ResponseWriter}, c.Request)
	}()

	select {
	case conn := <-conns:
		return conn, nil
	case <-over:
		return nil, fmt.Errorf("no websocket was opened")
	}
}

// hijackableWriter implements http.Hijacker for a ResponseWriter that may be wrapped by middleware.
type taken struct{ http.ResponseWriter }

func (t taken) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(t.ResponseWriter).Hijack()
}
