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
func NewProxy(transport http.RoundTripper, path string) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.Host = "http", "node", "node"
			p.Out.URL.Path, p.Out.URL.RawPath = path, ""
		},
		Transport:      transport,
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
		resp.Body = &hijackedStream{
			ReadWriteCloser: rwc,
			muxed:           resp.Header.Get("Content-Type") == types.MediaTypeMultiplexedStream,
		}
	}
	return nil
}

// hijackedStream is a hijacked stream from a node. It is read by one goroutine.
type hijackedStream struct {
	io.ReadWriteCloser
	muxed   bool
	trailer []byte // what is still to be said
	err     error
}

// Read reads from the node and, when that fails, the reason.
func (s *hijackedStream) Read(p []byte) (int, error) {
	if s.err == nil {
		n, err := s.ReadWriteCloser.Read(p)
		if err == nil || err == io.EOF || errors.Is(err, context.Canceled) {
			return n, err
		}

		s.err = err
		s.trailer = []byte("\r\nshoal: the stream broke off: " + err.Error() + "\r\n")
		if s.muxed { // a frame on stderr, see httpapi
			head := []byte{2, 0, 0, 0, 0, 0, byte(len(s.trailer) >> 8), byte(len(s.trailer))}
			s.trailer = append(head, s.trailer...)
		}

		if n > 0 {
			return n, nil
		}
	}

	if len(s.trailer) == 0 {
		return 0, s.err
	}

	n := copy(p, s.trailer)
	s.trailer = s.trailer[n:]
	return n, nil
}

// CloseWrite ends the direction to the node.
func (s *hijackedStream) CloseWrite() error {
	if c, ok := s.ReadWriteCloser.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return nil
}
