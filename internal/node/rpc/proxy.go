package rpc

import (
	"io"
	"net/http"
	"net/http/httputil"
	"strings"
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
