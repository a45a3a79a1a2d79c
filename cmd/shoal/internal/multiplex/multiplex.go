// Package multiplex carries all of a command's connections over one `shoal system dial-stdio`, and so over one SSH
// login.
//
// The client begins with an HTTP request. [Serve] answers it with 101, and yamux follows. An older dial-stdio passes it
// to the daemon, which does not know the path, and each connection then gets a login of its own.
//
// yamux has one way to end a stream, and a hijacked connection needs two. So the client sends HTTP's chunks: the last
// chunk ends its input, and the end of the stream closes the connection.
package multiplex

import (
	"io"
	"time"

	"github.com/hashicorp/yamux"
)

const (
	requestLine = "GET /multiplex HTTP/1.1\r\n"
	requestRest = "Host: shoald\r\n\r\n"
	acceptance  = "HTTP/1.1 101 Switching Protocols\r\n" + headerPing + ": %x\r\n\r\n"
	lastChunk   = "0\r\n"
)

func newConfig() *yamux.Config {
	c := yamux.DefaultConfig()
	c.LogOutput = io.Discard
	c.MaxStreamWindowSize = 4 << 20 // above SSH's own window, so that it limits no upload
	c.ConnectionWriteTimeout = 2 * time.Minute
	return c
}

// pipes joins the directions of a connection.
type pipes struct {
	io.Reader
	io.WriteCloser
}
