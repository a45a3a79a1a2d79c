package rpc

import (
	"io"
	"net/http"
	"net/http/httputil"
	"strings"

	"shoal.dev/shoal/internal/lib/httpbody"
)

// NewProxy returns a streaming proxy that sends requests to path on the node behind transport.
func NewProxy(transport http.RoundTripper, path string) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.Host = "http", "node", "node"
			p.Out.URL.Path, p.Out.URL.RawPath = path, ""
			httpbody.KeepEnd(p.Out)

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

// LeaveBodyOpen returns r with a body that only the server closes. Closing it waits for its end, so a proxy that did so
// would hold its error back from a client that sends until it has the response.
func LeaveBodyOpen(r *http.Request) *http.Request {
	r = r.WithContext(r.Context()) // a shallow copy
	r.Body = io.NopCloser(r.Body)
	return r
}
