package rpc

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"

	"github.com/moby/moby/api/types"
)

// NewProxy passes a request on over a link.
func NewProxy(l http.RoundTripper, path string) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.Host = "http", "node", "node"
			p.Out.URL.Path, p.Out.URL.RawPath = path, ""
		},
		Transport:      l,
		FlushInterval:  -1,
		ModifyResponse: ExplainBrokenStream,
		ErrorHandler:   func(w http.ResponseWriter, _ *http.Request, err error) { RespondUnavailable(w, err.Error()) },
	}
}

// ExplainBrokenStream has a hijacked stream end with the reason where the connection to the node breaks: such a stream has no
// other place for it, and its client would take the end for that of the command.
func ExplainBrokenStream(resp *http.Response) error {
	rwc, ok := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode == http.StatusSwitchingProtocols && ok {
		resp.Body = &breakable{
			ReadWriteCloser: rwc,
			muxed:           resp.Header.Get("Content-Type") == types.MediaTypeMultiplexedStream,
		}
	}
	return nil
}

// breakable is a hijacked stream from a node. It is read by one goroutine.
type breakable struct {
	io.ReadWriteCloser
	muxed bool
	last  []byte // what is still to be said
	err   error
}

// Read reads from the node and, when that fails, the reason.
func (b *breakable) Read(p []byte) (int, error) {
	if b.err == nil {
		n, err := b.ReadWriteCloser.Read(p)
		if err == nil || err == io.EOF || errors.Is(err, context.Canceled) {
			return n, err
		}

		b.err = err
		b.last = []byte("\r\nshoal: the stream broke off: " + err.Error() + "\r\n")
		if b.muxed { // a frame on stderr, see httpapi
			head := []byte{2, 0, 0, 0, 0, 0, byte(len(b.last) >> 8), byte(len(b.last))}
			b.last = append(head, b.last...)
		}

		if n > 0 {
			return n, nil
		}
	}

	if len(b.last) == 0 {
		return 0, b.err
	}

	n := copy(p, b.last)
	b.last = b.last[n:]
	return n, nil
}

// CloseWrite ends the direction to the node.
func (b *breakable) CloseWrite() error {
	if c, ok := b.ReadWriteCloser.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return nil
}
