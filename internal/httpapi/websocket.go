package httpapi

import (
	"bufio"
	"fmt"
	"net"
	"net/http"

	"golang.org/x/net/websocket"

	"shoal.dev/shoal/internal/engine"
)

// attachSocket is attach for browsers: a container's streams as the frames of a websocket, with the client's frames as
// its input. As in Docker, its output and its errors come as one stream.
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

// websocket answers the client's handshake. The connection is closed when ended is.
func (c *call) websocket(ended <-chan struct{}) (*websocket.Conn, error) {
	conns, over := make(chan *websocket.Conn, 1), make(chan struct{})
	srv := websocket.Server{Handler: func(conn *websocket.Conn) { // which closes it when this returns
		if c.since(28) {
			conn.PayloadType = websocket.BinaryFrame
		}

		conns <- conn
		<-ended
	}}
	c.w.status = http.StatusSwitchingProtocols // the handshake writes it, or why not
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

// taken is an answer whose connection can be taken over however deep it is wrapped.
type taken struct{ http.ResponseWriter }

func (t taken) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(t.ResponseWriter).Hijack()
}
