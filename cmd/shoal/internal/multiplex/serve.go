package multiplex

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http/httputil"

	"github.com/hashicorp/yamux"
)

// Serve connects its input and output to the daemon: as one connection, or as many for a [Dialer]. It fails if the
// daemon cannot be reached.
func Serve(ctx context.Context, in io.Reader, out io.WriteCloser, dial func(context.Context) (net.Conn, error)) error {
	conn, err := dial(ctx)
	if err != nil {
		return fmt.Errorf("failed to open the raw stream connection: %w", err)
	}
	defer conn.Close()

	buffered := bufio.NewReader(in)
	line, _ := buffered.ReadSlice('\n') // the daemon judges what is no line
	if string(line) != requestLine {
		go sendAll(conn, io.MultiReader(bytes.NewReader(bytes.Clone(line)), buffered)) // it ends with the process
		_, err := io.Copy(out, conn)
		return err
	}

	ping := fetchPing(conn)
	_ = conn.Close() // each stream gets its own
	if _, err := buffered.Discard(len(requestRest)); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(out, acceptance, ping); err != nil {
		return err
	}

	config := newConfig()
	config.EnableKeepAlive = false // the client may be suspended
	session, err := yamux.Server(pipes{buffered, out}, config)
	if err != nil {
		return err
	}
	return serveStreams(ctx, session, dial)
}

// serveStreams returns nil when the client has gone.
func serveStreams(ctx context.Context, session *yamux.Session, dial func(context.Context) (net.Conn, error)) error {
	for {
		s, err := session.AcceptStreamWithContext(ctx)
		if err != nil {
			return ctx.Err()
		}

		conn, err := dial(ctx)
		if err != nil {
			return err
		}
		go relay(s, conn)
	}
}

// relay copies in both directions until the client closes its stream.
func relay(s, conn net.Conn) {
	defer s.Close()
	defer conn.Close()

	go func() {
		_, _ = io.Copy(s, conn) // the client notices any end
		_ = s.Close()
	}()
	sendAll(conn, httputil.NewChunkedReader(s))
	_, _ = io.Copy(io.Discard, s)
}

// sendAll copies the input, and tells the daemon of its end. A failure shows in the other direction.
func sendAll(conn net.Conn, in io.Reader) {
	_, _ = io.Copy(conn, in)
	if c, ok := conn.(interface{ CloseWrite() error }); ok {
		_ = c.CloseWrite()
	}
}
