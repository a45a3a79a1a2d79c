package rpc

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"strings"

	"github.com/moby/moby/api/types"
)

// NewProxy returns a streaming proxy that sends requests to path on the node behind transport.
func NewProxy(transport http.RoundTripper, path string) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.Host = "http", "node", "node"
			p.Out.URL.Path, p.Out.URL.RawPath = path, ""
			if p.Out.ContentLength > 0 {
				p.Out.Body = sizedBody{io.LimitReader(p.Out.Body, p.Out.ContentLength), p.Out.Body}
			}

			// The proxy has dropped those that the caller names in Connection. Ours may name that caller.
			for name, values := range p.In.Header {
				if strings.HasPrefix(name, "Shoal-") {
					p.Out.Header[name] = values
				}
			}
		},
		Transport:      transport,
		FlushInterval:  -1,
		ModifyResponse: ExplainBrokenStream,
		ErrorHandler:   func(w http.ResponseWriter, _ *http.Request, err error) { RespondUnavailable(w, err.Error()) },
	}
}

// sizedBody is a request's body that reports its end by itself. The transport reads once more after the last byte. If
// the response has begun by then, net/http has closed the incoming body, and that error would cut the response off.
type sizedBody struct {
	io.Reader
	io.Closer
}

// ExplainBrokenStream makes a hijacked stream end with an error message if the link to the node breaks. Such a stream
// has no status, so the client would otherwise assume that the command had exited.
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

// hijackedStream is an attach or exec stream from a node. Read is not safe for concurrent use.
type hijackedStream struct {
	io.ReadWriteCloser
	muxed   bool   // stdout and stderr are multiplexed
	trailer []byte // unread part of the error message
	err     error
}

// Read reads from the node. After a failure it yields the error message, then the error.
func (s *hijackedStream) Read(p []byte) (int, error) {
	if s.err == nil {
		n, err := s.ReadWriteCloser.Read(p)
		if err == nil || err == io.EOF || errors.Is(err, context.Canceled) {
			return n, err
		}

		s.err = err
		s.trailer = []byte("\r\nshoal: the stream broke off: " + err.Error() + "\r\n")
		if s.muxed { // wrap it in a stderr frame; see httpapi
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

// CloseWrite half-closes the stream to the node.
func (s *hijackedStream) CloseWrite() error {
	if c, ok := s.ReadWriteCloser.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}

	return nil
}
